//! Attached files, whose documents or collections cross a link later than they do.

use bytes::Bytes;
use futures::stream;
use serde_json::json;
use skerry_api::access::Principal;
use skerry_api::attachments::routes::FileService as _;
use skerry_api::attachments::{FileId, FileRequest, parts_of};
use skerry_host::links::limits::VERIFIED_EVERY;
use skerry_host::messages::link::LinkRequest;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::keys::stranded::{Cause, StrandedDocument};
use skerry_host::shard::record::LinkNote;
use skerry_model::CollectionName;
use skerry_model::document::View;
use skerry_model::policy::Policy;
use skerry_model::request::Address;

use super::{A_WHILE, BERLIN, Cities, GROWING, MUNICH, address, check, load};

const PHOTO: Bytes = Bytes::from_static(b"a photo");

impl Cities {
    pub(super) fn late_name(&mut self, is_held: bool) -> Result<(), String> {
        let file = self.attach_in_berlin(address(GROWING, 0))?;
        let FileId { at, name } = file.clone();
        self.patch(BERLIN, &at, json!({ "photo": name }))?;
        self.at_rest(&at)?;
        check(self.munich_has(&file)?, "the file has not crossed the link")?;

        self.lines.cut_off(BERLIN, u64::MAX);
        self.patch(MUNICH, &at, json!({ "photo": null, "munich": is_held.then(load) }))?;
        self.patch(BERLIN, &at, json!({ "cover": name, "berlin": is_held.then(load) }))?;
        if is_held {
            self.lines.mend();
        }
        self.await_deletion_of_files()?;
        self.lines.mend();
        self.patch(BERLIN, &at, json!({ "berlin": null }))?;
        check(self.at_rest(&at)?.contains("cover"), "the name has not crossed the link")?;
        check(self.munich_has(&file)?, "the file was deleted before its name came")?;

        self.patch(BERLIN, &at, json!({ "cover": null }))?;
        self.await_deletion_of_files()?;
        check(!self.munich_has(&file)?, "an unnamed file stays")
    }

    pub(super) fn listed_file(&mut self) -> Result<(), String> {
        let file = self.attach_in_berlin(address(GROWING, 0))?;
        let content = json!({ "photo": file.name });
        let entry = StrandedDocument {
            at: file.at.clone(),
            cause: Cause::NotMerged,
            reason: String::new(),
            time_ms: 0,
            content: content.as_object().and_then(|fields| View::of(fields).ok()),
        };
        self.log_in_berlin(&file.at, LinkNote::Strand(entry.clone()))?;
        self.await_deletion_of_files()?;

        self.patch(BERLIN, &file.at, content)?;
        self.log_in_berlin(&file.at, LinkNote::Discard(entry.id()))?;
        self.await_deletion_of_files()?;
        check(self.munich_has(&file)?, "the file has not crossed the link again")
    }

    pub(super) fn file_of_new_collection(&mut self) -> Result<(), String> {
        let at = address("albums", 0);
        self.create_in_berlin(&at.collection)?;
        self.world.pass(A_WHILE)?;
        self.lines.cut_off(BERLIN, u64::MAX);
        // The link now pauses for longer after a failure than the copying of files.
        self.world.pass(A_WHILE)?;
        self.command("deleting a collection", |services| {
            let name = at.collection.clone();
            async move { services.links.delete_collection(name).await }
        })?;
        self.create_in_berlin(&at.collection)?;
        let file = self.attach_in_berlin(at)?;
        self.patch(BERLIN, &file.at, json!({ "photo": file.name }))?;
        self.lines.mend();
        self.world.pass(4 * A_WHILE)?;
        check(self.munich_has(&file)?, "the file was deleted with the earlier collection")
    }

    fn create_in_berlin(&mut self, name: &CollectionName) -> Result<(), String> {
        self.turn_to(BERLIN);
        self.command("creating a collection", |services| {
            let step = CatalogStep::CreateCollection {
                name: name.clone(),
                policy: Policy::Json,
                template: None,
                text: Vec::new(),
                settle: false,
                inbox: None,
                local: false,
            };
            async move { services.node.change_catalog(step).await }
        })
    }

    fn attach_in_berlin(&mut self, at: Address) -> Result<FileId, String> {
        self.turn_to(BERLIN);
        let document = at.clone();
        let attached = self.world.call(0, A_WHILE, |services| async move {
            let parts = parts_of(stream::iter([Ok(PHOTO)]));
            services.attachments().attach(&Principal::local_operator(), document, parts, 0).await
        });
        let name = attached?.ok_or("the upload got no answer")?.map_err(|problem| problem.to_string())?;
        Ok(FileId { at, name })
    }

    fn log_in_berlin(&mut self, at: &Address, note: LinkNote) -> Result<(), String> {
        self.turn_to(BERLIN);
        let at = at.clone();
        let logged = self.world.call(0, A_WHILE, |services| async move {
            let shard = services.node.shard_of(&at.collection, &at.key);
            services.links.answer_here(shard, LinkRequest::Note(vec![note])).await.is_ok()
        });
        check(logged? == Some(true), "a note was not logged")
    }

    /// Waits until the clusters have deleted the files that nothing names.
    fn await_deletion_of_files(&mut self) -> Result<(), String> {
        self.world.pass(VERIFIED_EVERY + 3 * A_WHILE)
    }

    fn munich_has(&mut self, file: &FileId) -> Result<bool, String> {
        self.turn_to(MUNICH);
        let request = FileRequest::part(0).about(file);
        let read = self.world.call(0, A_WHILE, |services| async move {
            services.attachments().call(&Principal::local_operator(), request).await?.bytes()
        });
        Ok(read?.ok_or("a download got no answer")? == Ok(PHOTO))
    }
}
