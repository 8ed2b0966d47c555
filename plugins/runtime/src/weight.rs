//! Estimates how much a component costs to compile before it is compiled: a few bytes can make the compiler use
//! gigabytes of memory.
//!
//! The compiler expands every instance of a nested component. With two instances on each level, the work doubles with each
//! level. So a nested component may have only one instance, in the component that defines it.

use wasmparser::{
    BinaryReaderError, ComponentInstance, FuncValidator, FuncValidatorAllocations, FunctionBody, Instance, Operator,
    Parser, Payload, ValidPayload, Validator, ValidatorResources, WasmFeatures,
};

use crate::error::Error;
use crate::limits::{COMPILED_VALUES_MAX, FUNCTION_VALUES_MAX, FUNCTION_VALUES_MIN};

/// About how many branches wasmtime adds to an operator that needs a check at run time.
const HIDDEN_BRANCHES: usize = 3;

/// Checks that a component is cheap to compile.
///
/// # Errors
/// [`Error::Invalid`]; [`Error::Reused`]; [`Error::Modules`] past `modules_max`; [`Error::Function`] past
/// [`FUNCTION_VALUES_MAX`]; [`Error::Code`] past [`COMPILED_VALUES_MAX`].
pub(crate) fn check(component: &[u8], features: WasmFeatures, modules_max: usize) -> Result<(), Error> {
    let mut validator = Validator::new_with_features(features);
    let mut allocations = FuncValidatorAllocations::default();
    let mut weight = Weight::default();
    for payload in Parser::new(0).parse_all(component) {
        let payload = payload?;
        if let ValidPayload::Func(function, body) = validator.payload(&payload)? {
            let mut function = function.into_validator(allocations);
            weight.values += values_of(&mut function, &body)?;
            allocations = function.into_allocations();
        }
        weight.add_section(payload, &validator)?;
        if weight.modules.max(weight.instances) > modules_max {
            return Err(Error::Modules { max: modules_max });
        }
        if weight.values > COMPILED_VALUES_MAX {
            return Err(Error::Code);
        }
    }
    Ok(())
}

impl From<BinaryReaderError> for Error {
    fn from(error: BinaryReaderError) -> Self {
        Self::Invalid { reason: error.to_string() }
    }
}

/// What the sections of a component contain, as far as they were read.
#[derive(Default)]
struct Weight {
    modules: usize,
    instances: usize,
    /// In the unit of [`COMPILED_VALUES_MAX`].
    values: usize,
    /// One item for each component or module around the present section, the innermost last. It tells for each component
    /// that is defined there whether it has an instance.
    instantiated: Vec<Vec<bool>>,
}

impl Weight {
    /// `validator` has accepted the section.
    fn add_section(&mut self, payload: Payload<'_>, validator: &Validator) -> Result<(), Error> {
        match payload {
            Payload::Version { .. } => self.instantiated.push(Vec::new()),
            Payload::End(_) => drop(self.instantiated.pop()),
            Payload::ModuleSection { .. } => self.modules += 1,
            Payload::ComponentSection { .. } => self.defined_here().push(false),
            Payload::InstanceSection(instances) => {
                for instance in instances {
                    self.instances += usize::from(matches!(instance?, Instance::Instantiate { .. }));
                }
            }
            Payload::ComponentInstanceSection(instances) => {
                let known = validator.types(0).map_or(0, |types| types.component_count());
                for instance in instances {
                    if let ComponentInstance::Instantiate { component_index, .. } = instance? {
                        self.instantiate(component_index, known)?;
                    }
                }
            }
            Payload::ComponentCanonicalSection(functions) => {
                self.values =
                    self.values.saturating_add(FUNCTION_VALUES_MIN.saturating_mul(functions.count() as usize));
            }
            _ => {}
        }
        Ok(())
    }

    fn defined_here(&mut self) -> &mut Vec<bool> {
        self.instantiated.last_mut().expect("the validator accepts sections only after a header")
    }

    /// `known` is the number of components that have an index here. If it is larger than the number of definitions, some
    /// are imports or aliases, and may have instances elsewhere.
    fn instantiate(&mut self, component: u32, known: u32) -> Result<(), Error> {
        let defined = self.defined_here();
        if defined.len() != known as usize || std::mem::replace(&mut defined[component as usize], true) {
            return Err(Error::Reused);
        }
        Ok(())
    }
}

/// Validates a function, and counts the values that the compiler has to track in it.
fn values_of(function: &mut FuncValidator<ValidatorResources>, body: &FunctionBody<'_>) -> Result<usize, Error> {
    function.read_locals(&mut body.get_binary_reader())?;
    let mut values = FUNCTION_VALUES_MIN + function.len_locals() as usize;
    let mut operators = body.get_operators_reader()?;
    while !operators.eof() {
        let (operator, offset) = operators.read_with_offset()?;
        values = values.saturating_add(handed_on(function, offset, &operator));
        if values > FUNCTION_VALUES_MAX {
            return Err(Error::Function { function: function.index() });
        }
        function.op(offset, &operator)?;
    }
    Ok(values)
}

/// How many values the compiler has to track through this operator. At a branch or join, these are all locals and
/// operands that the function has at that point.
fn handed_on(function: &mut FuncValidator<ValidatorResources>, offset: usize, operator: &Operator<'_>) -> usize {
    let everywhere = (function.len_locals() + function.operand_stack_height()) as usize;
    let (taken, given) = operator.operator_arity(&function.visitor(offset)).unwrap_or_default();
    let branches = match operator {
        Operator::Block { .. } | Operator::If { .. } | Operator::Else => 1,
        Operator::Br { .. } | Operator::BrIf { .. } | Operator::Return => 1,
        Operator::BrTable { targets } => targets.len() as usize + 1,
        // Wasmtime adds branches to these: it checks the fuel, or fills an element of a table at its first use.
        Operator::Loop { .. } | Operator::CallIndirect { .. } | Operator::TableGet { .. } => HIDDEN_BRANCHES,
        Operator::MemoryCopy { .. } | Operator::MemoryFill { .. } | Operator::MemoryInit { .. } => HIDDEN_BRANCHES,
        Operator::TableCopy { .. } | Operator::TableFill { .. } | Operator::TableInit { .. } => HIDDEN_BRANCHES,
        Operator::MemoryGrow { .. } | Operator::TableGrow { .. } => HIDDEN_BRANCHES,
        _ => 0,
    };
    everywhere.saturating_mul(branches).saturating_add(1 + (taken + given) as usize)
}
