//! JSON lists of instances, in pieces that the responses for successive versions of a service share.

use crate::serve::api::call::reply::to_json;
use crate::view::{Folded, FoundInstance, KeptLookup, View};
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http::Response;
use hyper::body::{Frame, SizeHint};
use serde::Serialize;
use std::convert::Infallible;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// A body of at most this size is copied into one buffer, which is faster to send.
const JOINED_BYTES_MAX: usize = 32 << 10;

/// Some elements of a list.
#[derive(Debug)]
pub(crate) struct JsonPiece {
    /// Each element has a comma in front.
    text: Bytes,
    /// The part of the text for each node, and whether a [sorted](SharedBody::sorted) list has that part at its end.
    nodes: Vec<(Arc<Folded>, Range<usize>, bool)>,
    /// Whether the caller will use any of them.
    pub(crate) is_used: bool,
    /// The last resorts among them.
    pub(crate) held: usize,
}

const fn list_end(pretty: bool) -> &'static [u8] {
    if pretty { b"\n]\n" } else { b"]" }
}

impl JsonPiece {
    pub(crate) fn new<'f, 'v: 'f, T: Serialize>(
        listed: impl Iterator<Item = &'f FoundInstance<'v>>,
        shape: impl Fn(&'f FoundInstance<'v>) -> T,
        pretty: bool,
    ) -> Self {
        Self::with_rear(listed, |_| false, shape, pretty)
    }

    /// In a sorted list, the instances for which `is_rear` holds come after all others.
    pub(crate) fn with_rear<'f, 'v: 'f, T: Serialize>(
        listed: impl Iterator<Item = &'f FoundInstance<'v>>,
        is_rear: impl Fn(&FoundInstance<'v>) -> bool,
        shape: impl Fn(&'f FoundInstance<'v>) -> T,
        pretty: bool,
    ) -> Self {
        let (mut text, mut nodes) = (Vec::new(), Vec::new());
        for of_node in
            Vec::from_iter(listed).chunk_by(|a, b| a.node.key == b.node.key && is_rear(a) == is_rear(b))
        {
            let shapes: Vec<T> = of_node.iter().copied().map(&shape).collect();
            let list = to_json(&shapes, pretty).expect("the maps of an instance have text as keys");
            let start = text.len();
            text.extend_from_slice(&list[..list.len() - list_end(pretty).len()]);
            text[start] = b',';
            nodes.push((Arc::clone(&of_node[0].instance.node), start..text.len(), is_rear(of_node[0])));
        }
        Self { text: Bytes::copy_from_slice(&text), is_used: !nodes.is_empty(), nodes, held: 0 }
    }
}

/// The address and length of each buffer of a response that others may share. It is an extension of the response.
#[derive(Debug, Clone)]
pub(crate) struct SharedBuffers(pub(crate) Arc<[(usize, usize)]>);

/// A body that many responses can send without a copy.
#[derive(Debug, Clone)]
pub(crate) struct SharedBody {
    buffers: Arc<[Bytes]>,
    addresses: SharedBuffers,
    /// The buffer to send next, and the bytes from there on.
    next: usize,
    len: usize,
}

impl SharedBody {
    fn new(buffers: Vec<Bytes>) -> Self {
        let addresses =
            SharedBuffers(buffers.iter().map(|buffer| (buffer.as_ptr().addr(), buffer.len())).collect());
        Self { len: buffers.iter().map(Bytes::len).sum(), buffers: buffers.into(), addresses, next: 0 }
    }

    pub(crate) fn whole(text: Vec<u8>) -> Self {
        // Without its spare capacity, the body takes as much memory as is counted.
        Self::new(vec![text.into_boxed_slice().into()])
    }

    pub(crate) fn list(kept: &KeptLookup<JsonPiece>, pretty: bool) -> Self {
        Self::join(kept.pieces().map(|piece| piece.text.clone()).filter(|text| !text.is_empty()), pretty)
    }

    /// This [list](Self::list) in the order of [`View::sort_by_distance`], and still in the same memory.
    pub(crate) fn sorted(&self, kept: &KeptLookup<JsonPiece>, view: &View, near: &str, pretty: bool) -> Self {
        let mut parts = Vec::new();
        for piece in kept.pieces() {
            parts.extend(piece.nodes.iter().filter_map(|(name, range, is_rear)| {
                Some((view.node(name)?, piece.text.slice(range.clone()), *is_rear))
            }));
        }
        view.sort_by_distance(near, &mut parts, |(node, ..)| node);
        parts.sort_by_key(|(node, _, is_rear)| (*is_rear, node.flapping));
        let body = Self::join(parts.into_iter().map(|(_, text, _)| text), pretty);
        let order = (body.buffers.as_ptr().addr(), size_of_val(&*body.buffers));
        Self { addresses: SharedBuffers(self.addresses.0.iter().copied().chain([order]).collect()), ..body }
    }

    fn join(mut texts: impl Iterator<Item = Bytes>, pretty: bool) -> Self {
        let Some(first) = texts.next() else { return Self::whole(if pretty { "[]\n" } else { "[]" }.into()) };
        let all =
            [Bytes::from("["), first.slice(1..)].into_iter().chain(texts).chain([list_end(pretty).into()]);
        let body = Self::new(all.collect());
        if body.len <= JOINED_BYTES_MAX { Self::whole(body.buffers.concat()) } else { body }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn response(&self) -> Response<Body> {
        let mut response = Response::new(Body::new(self.clone()));
        if self.len > JOINED_BYTES_MAX {
            response.extensions_mut().insert(self.addresses.clone());
        }
        response
    }
}

impl HttpBody for SharedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(buffer) = self.buffers.get(self.next).cloned() else { return Poll::Ready(None) };
        self.next += 1;
        self.len -= buffer.len();
        Poll::Ready(Some(Ok(Frame::data(buffer))))
    }

    fn is_end_stream(&self) -> bool {
        self.len == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len as u64)
    }
}
