//! Calls to a plugin of the world `write-rule`.

use skerry_model::document::View;
use skerry_model::policy::PluginError;
use skerry_model::rule::{JudgedWrite, WriteRule};

use super::CompiledResolver;
use crate::bindings;
use crate::error::{Failure, beginning};
use crate::instance::call;
use crate::limits::REASON_BYTES_MAX;

impl WriteRule for CompiledResolver {
    fn check(&self, write: &JudgedWrite) -> Result<(), PluginError> {
        let JudgedWrite { key, before, after, writer, roles, is_merge } = write.clone();
        let [before, after] = [before, after].map(|view| view.as_ref().map(View::to_string));
        let input = bindings::Write { key, before, after, writer, roles, is_merge };
        let instance = self.rule.as_ref().ok_or_else(|| Failure::Plugin("it exports no write rule".to_owned()));
        let called = instance.and_then(|instance| {
            call(
                &self.runtime,
                self.runtime.profile().output_bytes,
                |store| instance.instantiate(store),
                |rule, store| rule.call_check_write(store, &input),
            )
        });
        // A refusal is a result like any other, so its fuel counts.
        let verdict =
            called.and_then(|(verdict, fuel)| match verdict.as_ref().err().and_then(|it| Failure::reported(it)) {
                Some(failure) => Err(failure),
                None => Ok((verdict, fuel)),
            });
        self.counted(verdict, |(_, fuel)| *fuel)?.0.map_err(|words| {
            let reason =
                if words.is_empty() { "the write rule refuses it" } else { beginning(&words, REASON_BYTES_MAX) };
            PluginError::Refused { reason: reason.to_owned() }
        })
    }
}
