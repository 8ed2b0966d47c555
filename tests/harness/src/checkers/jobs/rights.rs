//! What a technician may do. He reads his own jobs and those of his team. He writes only his own ones, and can hand them to the
//! office. The rule of `tests/rule` applies.

use serde_json::Value;

pub(crate) const OFFICE: &str = "office";

/// A user, and his present claim.
#[derive(Debug, Clone)]
pub(crate) struct Technician {
    pub(crate) name: String,
    pub(crate) team: &'static str,
}

impl Technician {
    pub(crate) fn may_read(&self, job: &Value) -> bool {
        job["to"] == *self.name || job["team"] == self.team
    }
}

/// Whether no technician may read the job, whatever his team is.
pub(crate) fn is_only_for_office(job: &Value) -> bool {
    (job["to"].is_null() || job["to"] == OFFICE) && job["team"].is_null()
}

/// What the rights forbid about a technician's write. `last_content` is null if the job has never existed.
pub(super) fn against_rights(writer: &str, last_content: &Value, after: &Value) -> Option<&'static str> {
    if !last_content.is_null() && last_content["to"] != writer {
        Some("written the job of another")
    } else if !after.is_null() && after["to"] != writer && after["to"] != OFFICE {
        Some("handed a job to a colleague")
    } else {
        None
    }
}

/// What the write rule forbids about a technician's write.
pub(super) fn against_rule(before: &Value, after: &Value) -> Option<&'static str> {
    if after.is_null() {
        Some("deleted a job")
    } else if before["status"] == "closed" {
        Some("changed a closed job")
    } else if before["price"] != after["price"] {
        Some("changed a price")
    } else {
        None
    }
}
