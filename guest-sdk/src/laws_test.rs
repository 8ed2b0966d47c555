//! The macro that adds a law check to the tests of a plugin. It adds nothing to the component.

/// Adds a test that checks the laws: `laws!(document_resolver Orders)`, `laws!(resolver Stock)`,
/// `laws!(merge_policy MaxRegister)` or `laws!(write_rule Prices)`. The test of a resolver also tries the conflicts in the
/// folder `conflicts`, or in another one: `laws!(resolver Stock, "examples")`. That of a rule tries the folder `writes`.
#[macro_export]
macro_rules! laws {
    (document_resolver $resolver:ty) => {
        $crate::laws!(document_resolver $resolver, "conflicts");
    };
    (document_resolver $resolver:ty, $folder:literal) => {
        #[cfg(all(test, not(target_arch = "wasm32")))]
        #[test]
        fn the_laws_hold_for_documents() {
            let subject = $crate::laws::NativeResolver::<$resolver>::new();
            let examples = $crate::laws::document_conflicts_in($folder);
            let checked = $crate::laws::check_document_resolver(&subject, &examples, $crate::laws::Effort::TEST);
            $crate::laws::assert_kept(checked);
        }
    };
    (resolver $resolver:ty) => {
        $crate::laws!(resolver $resolver, "conflicts");
    };
    (resolver $resolver:ty, $folder:literal) => {
        #[cfg(all(test, not(target_arch = "wasm32")))]
        #[test]
        fn the_laws_hold() {
            let subject = $crate::laws::NativeResolver::<$resolver>::new();
            let examples = $crate::laws::conflicts_in($folder);
            $crate::laws::assert_kept($crate::laws::check_resolver(&subject, &examples, $crate::laws::Effort::TEST));
        }
    };
    (write_rule $rule:ty) => {
        #[cfg(all(test, not(target_arch = "wasm32")))]
        #[test]
        fn the_laws_hold_for_writes() {
            let subject = $crate::laws::NativeResolver::<$rule>::new();
            let examples = $crate::laws::writes_in("writes");
            $crate::laws::assert_kept($crate::laws::check_write_rule(&subject, &examples, $crate::laws::Effort::TEST));
        }
    };
    (merge_policy $policy:ty) => {
        #[cfg(all(test, not(target_arch = "wasm32")))]
        #[test]
        fn the_laws_hold() {
            let subject = $crate::laws::NativePolicy::<$policy>::new();
            let examples = $crate::laws::PolicyExamples::default();
            $crate::laws::assert_kept($crate::laws::check_policy(&subject, &examples, $crate::laws::Effort::TEST));
        }
    };
}
