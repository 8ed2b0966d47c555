"""Turns the JSON on standard input into CBOR. A text that begins with `hex:` becomes a byte string."""
import json
import sys


def head(major, number):
    if number < 24:
        return bytes([major << 5 | number])
    return bytes([major << 5 | 27]) + number.to_bytes(8, "big")


def encode(value):
    if isinstance(value, int):
        return head(0, value)
    if isinstance(value, list):
        return head(4, len(value)) + b"".join(map(encode, value))
    if isinstance(value, dict):
        return head(5, len(value)) + b"".join(encode(name) + encode(field) for name, field in value.items())
    major, content = (2, bytes.fromhex(value[4:])) if value.startswith("hex:") else (3, value.encode())
    return head(major, len(content)) + content


sys.stdout.buffer.write(encode(json.load(sys.stdin)))
