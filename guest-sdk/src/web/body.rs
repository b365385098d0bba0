//! Bodies that are read or written chunk by chunk.

use serde::de::DeserializeOwned;
use serde_json::json;

use super::{Request, Response};
use crate::procedure::operation::{Handle, Operation};
use crate::{Result, json};

/// A stream of bytes in the host. Dropping it closes its source.
#[derive(Debug)]
pub struct Body {
    /// `None` once it has ended.
    handle: Option<Handle>,
    /// Kept here, so that a read that loses a race loses no chunk.
    reading: Option<Operation>,
}

/// Writes a [`Body`]. Dropping it before [`close`](Self::close) fails that body.
#[derive(Debug)]
pub struct Writer(Handle);

impl Body {
    /// A body that the procedure writes. Join the writing with the body's reader, since a write
    /// waits until the previous one has been read.
    pub async fn open() -> Result<(Writer, Body)> {
        let opening = Operation::begin("open", &json!({}), &[])?;
        let id = opening.id;
        opening.await?;
        Ok((Writer(Handle(id)), Body::with_id(id)))
    }

    /// The next 1 to 65536 bytes, or `None` at the end.
    pub async fn chunk(&mut self) -> Result<Option<Vec<u8>>> {
        let reading = match (self.reading.take(), &self.handle) {
            (Some(reading), _) => reading,
            (None, Some(body)) => Operation::begin("read", &json!({"body": body.0}), &[])?,
            (None, None) => return Ok(None),
        };
        let read = self.reading.insert(reading).await;
        self.reading = None;
        let chunk = read?.as_bytes().map(<[u8]>::to_vec);
        self.handle
            .take_if(|_| chunk.is_none())
            .map(Handle::release);
        Ok(chunk)
    }

    /// The rest of the body, up to 8 MiB.
    pub async fn bytes(mut self) -> Result<Vec<u8>> {
        let mut bytes = match self.reading {
            Some(_) => self.chunk().await?.unwrap_or_default(),
            None => Vec::new(),
        };
        if let Some(body) = self.handle {
            let options = json!({"body": body.release(), "all": true});
            let rest = Operation::begin("read", &options, &[])?.await?;
            bytes.extend_from_slice(rest.as_bytes().unwrap_or_default());
        }
        Ok(bytes)
    }

    /// The rest of the body as text, with invalid UTF-8 replaced.
    pub async fn text(self) -> Result<String> {
        Ok(String::from_utf8_lossy(&self.bytes().await?).into_owned())
    }

    /// The rest of the body, decoded from JSON.
    pub async fn json<T: DeserializeOwned>(self) -> Result<T> {
        json::decode(&self.bytes().await?)
    }

    pub(crate) fn with_id(id: u32) -> Body {
        Body {
            handle: Some(Handle(id)),
            reading: None,
        }
    }

    /// The id, for an operation that takes the body.
    pub(crate) fn into_id(self) -> Result<u32> {
        let handle = self.handle.filter(|_| self.reading.is_none());
        Ok(handle
            .ok_or("a body cannot be passed on after its end or during a read")?
            .release())
    }
}

impl Writer {
    /// Appends bytes. Fails with `ABORTED` if the reader is gone.
    pub async fn write(&mut self, bytes: impl AsRef<[u8]>) -> Result<()> {
        Operation::begin("write", &json!({"body": self.0.0}), bytes.as_ref())?
            .await
            .map(drop)
    }

    /// Appends a whole body, without passing it through the guest.
    pub async fn pipe(&mut self, body: Body) -> Result<()> {
        let options = json!({"from": body.into_id()?, "to": self.0.0});
        Operation::begin("pipe", &options, &[])?.await.map(drop)
    }

    /// Ends the body.
    pub fn close(self) -> Result<()> {
        Operation::begin("close", &json!({"body": self.0.release()}), &[]).map(Operation::detach)
    }
}

impl Request {
    /// The body of a request whose [route](crate::routes) is marked `[upload LIMIT]`.
    pub fn into_upload(self) -> Body {
        Body::with_id(0)
    }
}

impl Response {
    /// Sends the status and the headers now, and then `body` without passing it through the guest.
    /// The route should return the result. Fails with `ABORTED` if the client leaves.
    pub async fn send(self, body: Body) -> Result<Response> {
        self.begin(body)?.await?;
        Ok(self)
    }

    /// Like [`send`](Self::send), with a body that `write` produces. If that fails, the client sees
    /// a broken response.
    pub async fn stream(
        self,
        write: impl AsyncFnOnce(&mut Writer) -> Result<()>,
    ) -> Result<Response> {
        let (mut writer, body) = Body::open().await?;
        let sending = self.begin(body)?;
        write(&mut writer).await?;
        writer.close()?;
        sending.await?;
        Ok(self)
    }

    /// Status 200 and this media type, for [`send`](Self::send) or [`stream`](Self::stream).
    pub fn of_type(content_type: &str) -> Response {
        Response::new(content_type, [])
    }

    fn begin(&self, body: Body) -> Result<Operation> {
        if !self.0.body.is_empty() {
            return Err(
                "a streamed response must have no other body; use `Response::of_type`".into(),
            );
        }
        let options =
            json!({"status": self.0.status, "headers": self.0.headers, "body": body.into_id()?});
        Operation::begin("respond", &options, &[])
    }
}
