//! Runs one call in a new instance under the profile's limits, and finds out why a call failed.

use memchr::memmem;
use wasmtime::error::OutOfMemory;
use wasmtime::{Error, ResourceLimiter, Store, Trap, WasmCoreDump};

use crate::engine::Runtime;
use crate::error::{Failure, beginning};
use crate::limits::{ANSWER_OVERHEAD_BYTES, REASON_BYTES_MAX};
use crate::profile::RuntimeProfile;

/// Wasmtime's message begins with this if a component has too many instances, tables or memories. The error has no
/// type.
const TOO_MANY: &str = "resource limit exceeded";
/// Wasmtime's message contains this if a plugin returns more than `Store::set_hostcall_fuel` allows. The type is
/// private.
const TOO_MUCH_TEXT: &str = "fuel allocated for hostcalls has been exhausted";

/// Marks the text of a panic in a plugin's memory.
const PANIC_MARK: &[u8] = b"this plugin panicked:";

/// What an instance may still allocate, and why an allocation was refused.
#[derive(Debug)]
pub(crate) struct Limiter {
    memory_bytes_left: usize,
    table_elements_left: usize,
    core_instances: usize,
    /// The plugin asked for more than the profile allows.
    refused: Option<GrownResource>,
    /// The host could not allocate memory that the profile allows.
    host: Option<String>,
}

#[derive(Debug, Clone, Copy)]
enum GrownResource {
    Memory,
    Table,
}

impl Limiter {
    /// Whether a memory or table may grow. Subtracts the growth from the budget, or records that the profile refused
    /// it. `maximum` is the plugin's own limit. Growing beyond it is refused here without a record, because wasmtime
    /// would report it as a failure of the host.
    fn grants(&mut self, grown: GrownResource, current: usize, desired: usize, maximum: Option<usize>) -> bool {
        let left = match grown {
            GrownResource::Memory => &mut self.memory_bytes_left,
            GrownResource::Table => &mut self.table_elements_left,
        };
        let Some(rest) = left.checked_sub(desired - current) else {
            self.refused = Some(grown);
            return false;
        };
        let within = maximum.is_none_or(|maximum| desired <= maximum);
        if within {
            *left = rest;
        }
        within
    }
}

impl ResourceLimiter for Limiter {
    fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool, Error> {
        Ok(self.grants(GrownResource::Memory, current, desired, maximum))
    }

    fn memory_grow_failed(&mut self, error: Error) -> Result<(), Error> {
        // End the call. If the plugin saw this, its result would differ from that on a host with enough memory.
        self.host = Some(format!("no memory for an instance: {error:#}"));
        Err(error)
    }

    fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool, Error> {
        Ok(self.grants(GrownResource::Table, current, desired, maximum))
    }

    fn instances(&self) -> usize {
        self.core_instances
    }

    fn tables(&self) -> usize {
        self.core_instances
    }

    fn memories(&self) -> usize {
        self.core_instances
    }
}

/// Runs `work` in a new instance, which may return `output_bytes` bytes. Returns the result and the fuel of the call.
///
/// # Errors
/// [`Failure`].
pub(crate) fn call<I, T>(
    runtime: &Runtime,
    output_bytes: usize,
    instantiate: impl FnOnce(&mut Store<Limiter>) -> Result<I, Error>,
    work: impl FnOnce(&I, &mut Store<Limiter>) -> Result<T, Error>,
) -> Result<(T, u64), Failure> {
    let profile = &*runtime.profile;
    let limiter = Limiter {
        memory_bytes_left: profile.memory_bytes,
        table_elements_left: profile.table_elements,
        core_instances: profile.core_instances,
        refused: None,
        host: None,
    };
    let mut store = Store::new(&runtime.engine, limiter);
    store.limiter(|limiter| limiter);
    store.set_hostcall_fuel(output_bytes + ANSWER_OVERHEAD_BYTES);
    store.set_fuel(profile.instantiation_fuel.unwrap_or(profile.fuel)).expect("the engine counts fuel");

    let _running = runtime.alarm.watch(&mut store, profile.alarm_ms);
    let bounds = Bounds { profile, output_bytes };
    let instance = instantiate(&mut store).map_err(|error| failure(&error, &store, Stage::Instantiation, bounds))?;
    if profile.instantiation_fuel.is_some() {
        store.set_fuel(profile.fuel).expect("the engine counts fuel");
    }
    let answer = work(&instance, &mut store);
    let answer = answer.map_err(|error| failure(&error, &store, Stage::Call, bounds))?;
    let fuel_left = store.get_fuel().expect("the engine counts fuel");
    Ok((answer, profile.fuel - fuel_left))
}

/// The limits that a failure's message names.
#[derive(Clone, Copy)]
struct Bounds<'a> {
    profile: &'a RuntimeProfile,
    output_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Instantiation,
    Call,
}

/// Finds out whether the plugin or the host caused an error. A lack of memory on the host is checked first, because the
/// plugin may fail in any way after that.
fn failure(error: &Error, store: &Store<Limiter>, stage: Stage, bounds: Bounds<'_>) -> Failure {
    let Bounds { profile, output_bytes } = bounds;
    let limiter = store.data();
    if let Some(reason) = &limiter.host {
        return Failure::Host(reason.clone());
    }
    let trap = error.downcast_ref::<Trap>();
    if trap == Some(&Trap::Interrupt) {
        return Failure::Host(format!("it ran longer than {} ms", profile.alarm_ms));
    }
    if error.is::<OutOfMemory>() {
        return Failure::Host(format!("no memory for an instance: {error:#}"));
    }
    let text = error.root_cause().to_string();
    let asked_for_more = limiter.refused.map(|refused| match refused {
        GrownResource::Memory => format!("it asked for more memory than the limit of {} bytes", profile.memory_bytes),
        GrownResource::Table => {
            format!("it asked for larger tables than the limit of {} elements", profile.table_elements)
        }
    });
    match (trap, asked_for_more) {
        (Some(Trap::OutOfFuel), _) if stage == Stage::Instantiation && profile.instantiation_fuel.is_some() => {
            Failure::Plugin("it ran out of fuel in its instantiation".to_owned())
        }
        (Some(Trap::OutOfFuel), _) => Failure::Plugin(format!("it ran out of fuel, the limit is {}", profile.fuel)),
        (Some(Trap::StackOverflow), _) => Failure::Plugin(format!(
            "its calls nest deeper than the stack limit of {} bytes allows",
            profile.stack_bytes
        )),
        (_, Some(reason)) => Failure::Plugin(reason),
        (Some(Trap::UnreachableCodeReached), None) => Failure::Plugin(
            panic_text(error, store)
                .unwrap_or_else(|| "it trapped: it reached code that must not be reached, as a panic does".to_owned()),
        ),
        (Some(trap), None) => Failure::Plugin(format!("it trapped: {trap}")),
        (None, None) if text.starts_with(TOO_MANY) => {
            let max = profile.core_instances;
            Failure::Plugin(format!("it has more core instances, tables or memories than the limit of {max}"))
        }
        (None, None) if text.contains(TOO_MUCH_TEXT) => Failure::Plugin(too_much(output_bytes)),
        (None, None) if stage == Stage::Call => {
            let breach = beginning(&text, REASON_BYTES_MAX);
            Failure::Plugin(format!("it handed back what the contract does not allow: {breach}"))
        }
        (None, None) => Failure::Host(format!("cannot create an instance: {error:#}")),
    }
}

/// The message of a panic. The guest SDK leaves it in the plugin's memory (guest-sdk/src/panics.rs).
fn panic_text(error: &Error, store: &Store<Limiter>) -> Option<String> {
    let dump = error.downcast_ref::<WasmCoreDump>()?;
    dump.memories().iter().find_map(|memory| {
        let memory = memory.data(store);
        // The memory can also have the mark alone, from the time when the message was put together.
        let whole = memmem::find(memory, &[PANIC_MARK, b"panicked"].concat());
        let begins = whole.or_else(|| memmem::find(memory, PANIC_MARK))? + PANIC_MARK.len();
        let text = memory[begins..].split(|byte| *byte == 0).next()?;
        let text = String::from_utf8_lossy(&text[..text.len().min(REASON_BYTES_MAX)]);
        // The place of the panic is on a line of its own: join the two lines.
        Some(format!("it {}", text.replacen(":\n", ": ", 1)))
    })
}

pub(crate) fn too_much(output_bytes: usize) -> String {
    format!("it handed back more than the limit of {output_bytes} bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter() -> Limiter {
        Limiter { memory_bytes_left: 100, table_elements_left: 10, core_instances: 1, refused: None, host: None }
    }

    #[test]
    fn a_refused_allocation_costs_no_budget() {
        let mut limiter = limiter();
        assert!(!limiter.grants(GrownResource::Memory, 0, 101, None));
        assert!(!limiter.grants(GrownResource::Memory, 0, 50, Some(40)));
        assert!(limiter.grants(GrownResource::Memory, 0, 60, Some(60)));
        assert!(limiter.grants(GrownResource::Memory, 0, 40, None));
        assert!(!limiter.grants(GrownResource::Memory, 40, 41, None));
        assert!(limiter.grants(GrownResource::Table, 0, 10, None));
    }

    /// Otherwise the plugin would continue, with another result than on a host that has the memory.
    #[test]
    fn memory_that_the_host_cannot_give_ends_the_call() {
        let mut limiter = limiter();
        assert!(limiter.memory_growing(0, 100, None).unwrap());
        assert!(limiter.memory_grow_failed(Error::msg("out of memory")).is_err());
        assert_eq!(limiter.host.as_deref(), Some("no memory for an instance: out of memory"));
    }
}
