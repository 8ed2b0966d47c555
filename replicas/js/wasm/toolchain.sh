# shellcheck shell=bash
# Selects the compiler for WebAssembly. SKERRY_WASM_TOOLCHAIN can name a folder that has it in bin/, such as one of conda.
TARGET=wasm32-unknown-unknown
CARGO_OPTIONS=(--locked)
if [ -n "${SKERRY_WASM_TOOLCHAIN:-}" ]; then
    PATH="$SKERRY_WASM_TOOLCHAIN/bin:$PATH"
    # Such a compiler lags behind the release that the crates require.
    CARGO_OPTIONS+=(--ignore-rust-version)
fi
if [ ! -d "$(rustc --print target-libdir --target "$TARGET")" ]; then
    echo "Rust lacks the target $TARGET: run \`rustup target add $TARGET\`, or set SKERRY_WASM_TOOLCHAIN" >&2
    exit 1
fi
