//! Stands for the time limit of calls inside WebAssembly, which has no threads. There, JavaScript ends a worker that hangs.

use wasmtime::Engine;

#[derive(Debug)]
pub(crate) struct Alarm;

pub(crate) struct Running;

impl Alarm {
    pub(crate) fn start(_: &Engine) -> std::io::Result<Self> {
        Ok(Self)
    }

    pub(crate) fn watch(&self, _: &mut wasmtime::Store<impl Sized>, _: u64) -> Running {
        Running
    }
}
