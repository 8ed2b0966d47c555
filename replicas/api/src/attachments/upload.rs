//! Cuts the body of an upload into the parts of its file. Each part has its own reservation of memory.

use std::task::{Context, Poll, ready};

use axum::body::{Body, BodyDataStream, HttpBody as _};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use hyper::body::SizeHint;
use skerry_model::attachment::PART_BYTES;

use super::{Answer, Parts};
use crate::memory::FILES;
use crate::payload::unreadable;
use crate::spool::incoming::{Patience, collect};

pub(super) struct Upload {
    chunks: stream::Fuse<BodyDataStream>,
    /// The end of the last chunk, which belongs to the next part.
    rest: Bytes,
    /// The Content-Length, without the parts so far.
    bytes_left: Option<u64>,
    is_first_part: bool,
}

impl Upload {
    /// An empty file has one part too.
    pub(super) fn parts(body: Body) -> Parts<'static> {
        let bytes_left = body.size_hint().exact();
        let upload =
            Self { chunks: body.into_data_stream().fuse(), rest: Bytes::new(), bytes_left, is_first_part: true };
        stream::try_unfold(upload, Self::next_part).boxed()
    }

    async fn next_part(mut self) -> Answer<Option<(Bytes, Self)>> {
        let is_first = std::mem::take(&mut self.is_first_part);
        let length = SizeHint::with_exact(self.bytes_left.unwrap_or(u64::MAX).min(PART_BYTES as u64));
        let patience = if is_first { Patience::Limited } else { Patience::Endless };
        let mut room = PART_BYTES;
        let chunks = stream::poll_fn(|context| self.poll_chunk(context, &mut room));
        let part = collect(chunks, length, &FILES, patience).await?;
        self.bytes_left = self.bytes_left.map(|left| left.saturating_sub(part.len() as u64));
        Ok((is_first || !part.is_empty()).then_some((part, self)))
    }

    /// The next chunk of a part that has this much `room` left.
    fn poll_chunk(&mut self, context: &mut Context<'_>, room: &mut usize) -> Poll<Option<Answer<Bytes>>> {
        if *room == 0 {
            return Poll::Ready(None);
        }
        if self.rest.is_empty() {
            let Some(chunk) = ready!(self.chunks.poll_next_unpin(context)) else { return Poll::Ready(None) };
            self.rest = chunk.map_err(|error| unreadable(&error))?;
        }
        let chunk = self.rest.split_to(self.rest.len().min(*room));
        *room -= chunk.len();
        Poll::Ready(Some(Ok(chunk)))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::TryStreamExt as _;

    use super::*;

    #[tokio::test]
    async fn parts_have_their_size_whatever_the_chunks_are() {
        for (length, expected) in [(0, vec![0]), (PART_BYTES, vec![PART_BYTES]), (PART_BYTES + 7, vec![PART_BYTES, 7])]
        {
            let file = Bytes::from_iter((0..=250).cycle().take(length));
            let chunks = Vec::from_iter(file.chunks(300_000).map(|chunk| Ok::<_, Infallible>(file.slice_ref(chunk))));
            for body in [Body::from(file.clone()), Body::from_stream(stream::iter(chunks))] {
                let parts: Vec<_> = Upload::parts(body).try_collect().await.unwrap();
                assert_eq!(Vec::from_iter(parts.iter().map(Bytes::len)), expected);
                assert!(parts.concat() == file);
            }
        }
    }
}
