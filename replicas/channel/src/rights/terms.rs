//! How much of a cluster a user may take. The terms travel and are stored with the user's rights, since format 17. Edges do not get them.

use std::sync::Arc;

use super::BadAnyRight;

const TENANT_CLAIM: &str = "tenant-claim:";
const TENANT: &str = "tenant:";
const ATTACHMENT_QUOTA: &str = "attachment-quota:";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Terms {
    /// Only in the settings of an issuer: the claim that names a user's tenant.
    pub tenant_claim: Option<Arc<str>>,
    /// Only for a user: the name of the tenant, as logs show it. Without it, the user is a tenant alone.
    pub tenant: Option<Arc<str>>,
    /// The bytes of all attachments that one user has stored.
    pub attachment_quota: Option<u64>,
}

impl Terms {
    pub const NONE: Self = Self { tenant_claim: None, tenant: None, attachment_quota: None };
    pub(super) const TEXTS_MAX: usize = 3;

    pub(super) fn texts(&self) -> impl Iterator<Item = String> {
        let texts = [
            self.tenant_claim.as_ref().map(|claim| format!("{TENANT_CLAIM}{claim}")),
            self.tenant.as_ref().map(|tenant| format!("{TENANT}{tenant}")),
            self.attachment_quota.map(|bytes| format!("{ATTACHMENT_QUOTA}{bytes}")),
        ];
        texts.into_iter().flatten()
    }

    /// Takes one of [`Self::texts`]. Returns `false` for any other text.
    pub(super) fn read(&mut self, text: &str) -> Result<bool, BadAnyRight> {
        if let Some(claim) = text.strip_prefix(TENANT_CLAIM) {
            self.tenant_claim = Some(claim.into());
        } else if let Some(tenant) = text.strip_prefix(TENANT) {
            self.tenant = Some(tenant.into());
        } else if let Some(bytes) = text.strip_prefix(ATTACHMENT_QUOTA) {
            self.attachment_quota = Some(bytes.parse().map_err(BadAnyRight::new)?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rights::Rights;

    #[test]
    fn terms_are_stored_with_the_rights_and_do_not_change_their_digest() {
        let terms = Terms { tenant_claim: Some("org".into()), tenant: Some("a:b".into()), attachment_quota: Some(7) };
        let rights = Rights::all().with_terms(terms);
        let stored = serde_json::to_string(&rights).unwrap();
        assert_eq!(stored, r#"["admin","tenant-claim:org","tenant:a:b","attachment-quota:7"]"#);
        assert_eq!(serde_json::from_str::<Rights>(&stored).unwrap(), rights);
        assert_eq!(rights.digest(), Rights::all().digest());
    }
}
