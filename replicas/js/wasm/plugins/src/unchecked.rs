//! All `unsafe` code of Skerry: the hooks that wasmtime needs on a platform without virtual memory, and the loading of byte code.
//!
//! The hooks are those of wasmtime's `wasmtime-platform.h`. A mapping is an allocation. Protection is not needed, because
//! Pulley checks the bounds of each access. No other symbols have these names, which makes `no_mangle` sound.

use std::alloc::{self, Layout};
use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering};

use skerry_model::bytecode::Bytecode;
use wasmtime::Engine;
use wasmtime::component::Component;

const PAGE_BYTES: usize = 4_096;
const OK: i32 = 0;
const FAILED: i32 = 1;

/// The module has one thread.
static THREAD_LOCALS: [AtomicPtr<u8>; 2] = [const { AtomicPtr::new(ptr::null_mut()) }; 2];

pub(crate) fn deserialize(engine: &Engine, bytecode: Bytecode<'_>) -> wasmtime::Result<Component> {
    // SAFETY: The edge takes byte code only from its core, whose wasmtime has made it. `Bytecode::decode` has checked its hash.
    unsafe { Component::deserialize(engine, bytecode.code) }
}

fn layout(bytes: usize) -> Option<Layout> {
    Layout::from_size_align(bytes.max(1), PAGE_BYTES).ok()
}

#[unsafe(no_mangle)]
extern "C" fn wasmtime_tls_get(slot: usize) -> *mut u8 {
    THREAD_LOCALS[slot].load(Ordering::Relaxed)
}

#[unsafe(no_mangle)]
extern "C" fn wasmtime_tls_set(slot: usize, value: *mut u8) {
    THREAD_LOCALS[slot].store(value, Ordering::Relaxed);
}

#[unsafe(no_mangle)]
extern "C" fn wasmtime_page_size() -> usize {
    PAGE_BYTES
}

#[unsafe(no_mangle)]
extern "C" fn wasmtime_mmap_new(bytes: usize, _protection: u32, mapping: &mut *mut u8) -> i32 {
    let Some(layout) = layout(bytes) else { return FAILED };
    // SAFETY: The layout is never empty.
    *mapping = unsafe { alloc::alloc_zeroed(layout) };
    if mapping.is_null() { FAILED } else { OK }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn wasmtime_mmap_remap(start: *mut u8, bytes: usize, _protection: u32) -> i32 {
    // SAFETY: Wasmtime names a range within one of its mappings.
    unsafe { start.write_bytes(0, bytes) };
    OK
}

#[unsafe(no_mangle)]
unsafe extern "C" fn wasmtime_munmap(mapping: *mut u8, bytes: usize) -> i32 {
    let Some(layout) = layout(bytes) else { return FAILED };
    // SAFETY: Wasmtime releases each mapping once, whole, with the size that it gave to `wasmtime_mmap_new`.
    unsafe { alloc::dealloc(mapping, layout) };
    OK
}

#[unsafe(no_mangle)]
extern "C" fn wasmtime_mprotect(_start: *mut u8, _bytes: usize, _protection: u32) -> i32 {
    OK
}

/// A null image tells wasmtime to copy the initial memory. So it never calls the next two hooks.
#[unsafe(no_mangle)]
extern "C" fn wasmtime_memory_image_new(_data: *const u8, _bytes: usize, image: &mut *mut u8) -> i32 {
    *image = ptr::null_mut();
    OK
}

#[unsafe(no_mangle)]
extern "C" fn wasmtime_memory_image_map_at(_image: *mut u8, _start: *mut u8, _bytes: usize) -> i32 {
    FAILED
}

#[unsafe(no_mangle)]
extern "C" fn wasmtime_memory_image_free(_image: *mut u8) {}
