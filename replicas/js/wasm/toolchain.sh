# shellcheck shell=bash
# Selects the compilers for WebAssembly. SKERRY_WASM_TOOLCHAIN can name a folder that has them in bin/, such as one of conda.
TARGET=wasm32-unknown-unknown
if [ -n "${SKERRY_WASM_TOOLCHAIN:-}" ]; then
    PATH="$SKERRY_WASM_TOOLCHAIN/bin:$PATH"
fi
if [ ! -d "$(rustc --print target-libdir --target "$TARGET")" ]; then
    echo "Rust lacks the target $TARGET: run \`rustup target add $TARGET\`, or set SKERRY_WASM_TOOLCHAIN" >&2
    exit 1
fi
if ! command -v clang > /dev/null || ! command -v llvm-ar > /dev/null; then
    echo "zstd needs clang and llvm-ar: on Debian, install the packages clang and llvm" >&2
    exit 1
fi
export CC_wasm32_unknown_unknown=clang AR_wasm32_unknown_unknown=llvm-ar
# Frames use only the two fastest compressors of zstd.
CFLAGS_wasm32_unknown_unknown=$(printf -- '-DZSTD_EXCLUDE_%s_BLOCK_COMPRESSOR ' GREEDY LAZY LAZY2 BTLAZY2 BTOPT BTULTRA)
# One variant of each decoder is enough.
CFLAGS_wasm32_unknown_unknown+="-DHUF_FORCE_DECOMPRESS_X1 -DZSTD_FORCE_DECOMPRESS_SEQUENCES_SHORT -DZSTD_NO_INLINE"
export CFLAGS_wasm32_unknown_unknown
