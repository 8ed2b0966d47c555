//! Attached files, whose documents cross a link later than they do.

use bytes::Bytes;
use futures::stream;
use serde_json::json;
use skerry_api::access::Principal;
use skerry_api::attachments::routes::FileService as _;
use skerry_api::attachments::{FileId, FileRequest, parts_of};
use skerry_host::links::limits::VERIFIED_EVERY;

use super::{A_WHILE, BERLIN, Cities, GROWING, MUNICH, address, check, load};

const PHOTO: Bytes = Bytes::from_static(b"a photo");

impl Cities {
    pub(super) fn late_name(&mut self, is_held: bool) -> Result<(), String> {
        let (at, until_collected) = (address(GROWING, 0), VERIFIED_EVERY + 3 * A_WHILE);
        self.turn_to(BERLIN);
        let document = at.clone();
        let attached = self.world.call(0, A_WHILE, |services| async move {
            services
                .attachments()
                .attach(&Principal::local_operator(), document, parts_of(stream::iter([Ok(PHOTO)])), 0)
                .await
        });
        let name = attached?.ok_or("the upload got no answer")?.map_err(|problem| problem.to_string())?;
        let file = FileId { at: at.clone(), name };
        self.patch(BERLIN, &at, json!({ "photo": name }))?;
        self.at_rest(&at)?;
        check(self.munich_has(&file)?, "the file has not crossed the link")?;

        self.lines.cut_off(BERLIN, u64::MAX);
        self.patch(MUNICH, &at, json!({ "photo": null, "munich": is_held.then(load) }))?;
        self.patch(BERLIN, &at, json!({ "cover": name, "berlin": is_held.then(load) }))?;
        if is_held {
            self.lines.mend();
        }
        self.world.pass(until_collected)?;
        self.lines.mend();
        self.patch(BERLIN, &at, json!({ "berlin": null }))?;
        check(self.at_rest(&at)?.contains("cover"), "the name has not crossed the link")?;
        check(self.munich_has(&file)?, "the file was deleted before its name came")?;

        self.patch(BERLIN, &at, json!({ "cover": null }))?;
        self.world.pass(until_collected)?;
        check(!self.munich_has(&file)?, "an unnamed file stays")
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
