//! Requests about the retention clock, and about the backups and stores that a cluster answers for.

use axum::http::Method;

use super::exchange::Request;
use super::transactions::is_unknown_route;
use super::{CATALOG_TIMEOUT, Client, Error, escaped};
use crate::bodies::NewBackup;
use crate::custody::{CLOCK, CLOCK_CONFIRMATION, MadeBackup, PLACES, Places, ROLL_CALL, RetentionTime, RollCall};
use crate::limits::BACKUP_TIMEOUT;

#[doc(hidden)]
impl Client {
    /// `None` from an older node, which deletes by its wall clock.
    pub async fn retention_time(&self) -> Result<Option<RetentionTime>, Error> {
        match self.send(Request::get(CLOCK.to_owned())).await {
            Err(error) if is_unknown_route(&error) => Ok(None),
            answer => answer?.json().map(Some),
        }
    }

    pub async fn confirm_clock(&self) -> Result<(), Error> {
        self.send(Request::new(Method::POST, CLOCK_CONFIRMATION.to_owned())).await.map(drop)
    }

    pub async fn places(&self) -> Result<Places, Error> {
        self.send(Request::get(PLACES.to_owned())).await?.json()
    }

    pub async fn forget_place(&self, url: &str) -> Result<(), Error> {
        let request = Request::new(Method::DELETE, format!("{PLACES}?url={}", escaped(url)));
        self.send(request.timeout(CATALOG_TIMEOUT)).await.map(drop)
    }

    /// An older node knows no rival.
    pub async fn roll_call(&self) -> Result<RollCall, Error> {
        match self.send(Request::new(Method::POST, ROLL_CALL.to_owned()).timeout(CATALOG_TIMEOUT)).await {
            Err(error) if is_unknown_route(&error) => Ok(RollCall::default()),
            answer => answer?.json(),
        }
    }

    /// Like [`Self::create_backup`], with the files that the backup lacks.
    pub async fn back_up(&self, url: String) -> Result<MadeBackup, Error> {
        let request = Request::new(Method::POST, "/v1/backups".to_owned()).json(&NewBackup { url });
        self.send(request.timeout(BACKUP_TIMEOUT)).await?.json()
    }
}
