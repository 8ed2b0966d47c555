//! Requests about blocked users.

use axum::http::Method;

use super::exchange::Request;
use super::{Client, Error, escaped};
use crate::users::{BLOCKED_USERS, BlockedUsers};

/// The audit log shows the path, so the colon of the name stays readable.
fn user_path(user: &str) -> String {
    let parts = Vec::from_iter(user.split(':').map(|part| escaped(part).to_string()));
    format!("{BLOCKED_USERS}/{}", parts.join(":"))
}

#[doc(hidden)]
impl Client {
    pub async fn blocked_users(&self) -> Result<BlockedUsers, Error> {
        self.send(Request::get(BLOCKED_USERS.to_owned())).await?.json()
    }

    pub async fn block_user(&self, user: &str) -> Result<(), Error> {
        self.send(Request::new(Method::PUT, user_path(user))).await.map(drop)
    }

    pub async fn unblock_user(&self, user: &str) -> Result<(), Error> {
        self.send(Request::new(Method::DELETE, user_path(user))).await.map(drop)
    }
}
