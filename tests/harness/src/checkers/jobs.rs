//! What must hold for the jobs of technicians who do not trust each other. It shares no code with rights and rules.
//!
//! A technician reads his own jobs and those of his team. He writes only his own ones, and can hand them to the office. The rule
//! of `tests/rule` applies. Each of his writes adds a field of its own, its *mark*.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

pub(crate) const OFFICE: &str = "office";
/// Begins the mark of a write that changes the price.
pub(crate) const FORBIDDEN: &str = "forbidden-";
/// In the keys and the content of the jobs that no technician may ever read.
pub(crate) const SECRET: &str = "secret";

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

/// Follows the versions of one job. Null stands for none.
#[derive(Default)]
pub(crate) struct JobVersions {
    newest: Value,
    last_content: Value,
}

impl JobVersions {
    /// Checks the next version. `writer` is `None` unless a technician has written it.
    pub(crate) fn next(&mut self, writer: Option<&str>, after: Value) -> Result<(), String> {
        let before = std::mem::replace(&mut self.newest, after.clone());
        let assignee = self.last_content["to"].clone();
        let is_first = self.last_content.is_null();
        if !after.is_null() {
            self.last_content = after.clone();
        }
        let Some(writer) = writer.filter(|_| before != after) else { return Ok(()) };
        let wrong = if !is_first && assignee != writer {
            "written the job of another"
        } else if after.is_null() {
            "deleted a job"
        } else if after["to"] != writer && after["to"] != OFFICE {
            "handed a job to a colleague"
        } else if before["status"] == "closed" {
            "changed a closed job"
        } else if before["price"] != after["price"] {
            "changed a price"
        } else {
            return check_marks(&after);
        };
        Err(format!("{writer} has {wrong}: {before}, then {after}"))
    }
}

pub(crate) fn check_marks(job: &Value) -> Result<(), String> {
    let forbidden = marks(job).find(|mark| mark.starts_with(FORBIDDEN));
    forbidden.map_or(Ok(()), |mark| Err(format!("the core has accepted the write {mark}: {job}")))
}

/// The fields of a job or a patch.
pub(crate) fn marks(job: &Value) -> impl Iterator<Item = &String> {
    job.as_object().into_iter().flat_map(serde_json::Map::keys)
}

/// The writes of technicians to jobs that nobody deletes.
#[derive(Debug, Default)]
pub(crate) struct JobLedger {
    /// The marks that devices have acknowledged.
    pub(crate) stored: BTreeSet<String>,
    /// The counter to which the transaction of a mark adds one hour.
    pub(crate) hours: BTreeMap<String, String>,
    /// The marks that somebody has tried to discard.
    pub(crate) discarded: BTreeSet<String>,
}

impl JobLedger {
    /// Checks a world at rest that has lost nothing. `shown` are the marks in the jobs, and `listed` those that wait for a person.
    pub(crate) fn check(
        &self,
        (shown, listed): (&BTreeSet<String>, &BTreeSet<String>),
        hours: impl Fn(&str) -> u64,
    ) -> Result<(), String> {
        if let Some(lost) =
            self.stored.iter().find(|it| ![shown, listed, &self.discarded].iter().any(|set| set.contains(*it)))
        {
            return Err(format!("the write {lost} is neither in its job, nor stranded, nor discarded"));
        }
        for (mark, counter) in self.hours.iter().filter(|(mark, _)| !listed.contains(*mark)) {
            let (found, expected) = (hours(counter), u64::from(shown.contains(mark)));
            if found != expected {
                return Err(format!("the transaction {mark} has added {found} hours, not {expected}"));
            }
        }
        Ok(())
    }
}
