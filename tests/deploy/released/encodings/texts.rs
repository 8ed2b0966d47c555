//! Additions inside a released text or number: signatures, counts of conflicts, and the sentences on which other programs match.

use skerry_api::attachments::{damaged, is_damaged};
use skerry_channel::authority::Signature;
use skerry_channel::envelope::{MOVE_WAITS, RIGHTS_CHANGED};
use skerry_channel::message::Refusal;
use skerry_channel::push::verdicts::CHECK_BEFORE_RETRY;
use skerry_channel::refused::{ALREADY_DECIDED, LISTED_ELSEWHERE};
use skerry_channel::rights::Rights;
use skerry_channel::user::User;
use skerry_host::consensus::network::hello::refusal_of_removed;
use skerry_host::node::members::answer_of_removed;
use skerry_model::NodeId;
use skerry_model::compat::reason::{NEEDS_CORE, RULE_FAILED};
use skerry_model::policy::ConflictCount;
use skerry_model::problem::Problem;
use skerry_model::violation::Violation;

use super::values::signature;
use super::{Case, decoded};

pub(super) fn cases() -> Vec<Case> {
    let text = |name: &str, text: &str| Case::cbor(name, &text.to_owned());
    vec![
        Case::cbor("user/plain", &User::new(&"app".parse().unwrap(), "ann")),
        Case::cbor("user/signature", &signature()),
        Case::cbor("user/signature-without-roles", Signature::new("token backend", &Rights::none()).encoded()),
        Case::cbor("user/operator", Signature::operator().encoded()),
        Case::cbor("conflicts/none", &ConflictCount::new(0, false)),
        Case::cbor("conflicts/waiting", &ConflictCount::new(3, true)),
        Case::cbor("conflicts/decided", &ConflictCount::new(3, false)),
        Case::cbor("conflicts/questions", &ConflictCount::new(3, true).with_questions(2)),
        Case::cbor("problem/erased", &Problem::erased()),
        Case::cbor("problem/erased-with-subject", &Problem::erased().about("orders/1")),
        Case::cbor("problem/attachment-pending", &Problem::attachment_pending()),
        Case::cbor("problem/attachment-damaged", &damaged("the object is missing:")),
        Case::cbor("problem/violation", &Problem::from(violation())),
        Case::cbor("refusal/erased", &Refusal::erased()),
        text("refusal-kind/already-decided", ALREADY_DECIDED),
        text("refusal-kind/listed-elsewhere", LISTED_ELSEWHERE),
        text("refusal-kind/move-waits", MOVE_WAITS),
        text("refusal-kind/rights-changed", RIGHTS_CHANGED),
        text("sentence/check-before-retry", CHECK_BEFORE_RETRY),
        text("sentence/file-needs-core", NEEDS_CORE),
        text("sentence/rule-failed", RULE_FAILED),
        text("sentence/answer-of-removed-node", &answer_of_removed(NodeId::new(3))),
        text("sentence/refusal-of-removed-node", &refusal_of_removed(NodeId::new(3))),
    ]
}

fn violation() -> Violation {
    Violation { path: "/price".to_owned(), rule: "minimum".to_owned(), message: "it is less than 0".to_owned() }
}

#[test]
fn released_signatures_have_their_names_and_roles() {
    #[track_caller]
    fn check(case: &str, name: &str, roles: Option<&[&str]>) {
        let user: User = decoded(case);
        assert_eq!(user.as_str(), name);
        assert_eq!(
            Signature::decode(&user).map(|signature| signature.roles()),
            roles.map(|roles| roles.iter().map(|&role| role.to_owned()).collect())
        );
    }
    check("user/plain", "app:ann", None);
    check("user/signature", "app:ann", Some(&["driver", "night shift"]));
    check("user/signature-without-roles", "token backend", Some(&[]));
    check("user/operator", "operator", Some(&["admin"]));
}

#[test]
fn released_counts_say_whether_conflicts_wait() {
    let read = |case: &str| {
        let count: ConflictCount = decoded(case);
        (count.open(), count.without_questions(), count.waits())
    };
    assert_eq!(read("conflicts/none"), (0, 0, false));
    assert_eq!(read("conflicts/waiting"), (3, 3, true));
    assert_eq!(read("conflicts/decided"), (3, 3, false));
    assert_eq!(read("conflicts/questions"), (3, 1, true));
}

#[test]
fn released_problems_are_recognized() {
    let problem = decoded::<Problem>;
    assert!(problem("problem/erased").is_erased());
    assert!(problem("problem/erased-with-subject").is_erased());
    assert!(problem("problem/attachment-pending").is_attachment_pending());
    assert!(is_damaged(&problem("problem/attachment-damaged")));
    assert_eq!(Violation::in_detail(&problem("problem/violation").detail), Some(violation()));
}
