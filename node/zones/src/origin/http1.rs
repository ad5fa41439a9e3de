//! The client for HTTP/1.1. The task of a request writes it and reads its response, so no other task wakes up for either.
//!
//! A connection gets a further request only if both messages have ended exactly, and no byte is left over.

pub(super) mod connection;
pub(super) mod idle;
#[cfg(test)]
mod tests;
mod wire;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Weak;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode, header};
use http_body_util::StreamBody;
use hyper::body::{Body as HttpBody, Frame};
use pop_server::hosts::Body;
use tokio::sync::{mpsc, oneshot};
use tower::BoxError;

use self::connection::{Http1Connection, IDLE_TIMEOUT};
use self::idle::IdleConnections;
use self::wire::WireError;
use self::wire::body_decoder::{BodyDecoder, Decoded};
use self::wire::request::RequestEncoder;
use self::wire::response::{HeadParser, ResponseHead};
use super::request::OriginRequest;
use super::request_body::RequestBody;
use crate::failure::{OpenEnd, UnconfirmedEnd};

/// The place of a connection after its response.
pub(super) enum Keeper {
    Shared(Weak<IdleConnections>),
    Login(oneshot::Sender<Box<Http1Connection>>),
    /// It is closed.
    Nobody,
}

/// A request and its response on one connection.
pub(super) struct Transfer {
    connection: Box<Http1Connection>,
    encoder: RequestEncoder,
    body: RequestBody,
    /// The part of the last frame of `body` that is not in the output yet.
    pending: Bytes,
    /// Whether the whole request is written.
    is_sent: bool,
    decoder: BodyDecoder,
    keeper: Keeper,
}

/// The body of a response. Its end frees the connection, and dropping it earlier closes that.
struct ResponseBody(Option<Transfer>);

impl Transfer {
    /// Prepares a request on a connection.
    pub(super) fn new(
        mut connection: Box<Http1Connection>,
        request: &OriginRequest<'_>,
        body: &RequestBody,
        has_title_case: bool,
        keeper: Keeper,
    ) -> Self {
        let OriginRequest { head, server, target, .. } = request;
        let output = &mut connection.output;
        let mut encoder = RequestEncoder::begin(output, &head.method, target, has_title_case);
        let host = header::HOST;
        let own_host = head.get(&host).is_none().then_some((&host, &server.host));
        encoder.headers(output, own_host.into_iter().chain(head.lines()), !body.is_end_stream());
        let decoder = BodyDecoder::Ended;
        Self {
            connection,
            encoder,
            body: body.clone(),
            pending: Bytes::new(),
            is_sent: false,
            decoder,
            keeper,
        }
    }

    /// Sends the request, and returns the final response. If the future is dropped, the connection is closed.
    pub(super) async fn run(
        mut self,
        request: &OriginRequest<'_>,
        on_interim: &(dyn Fn() + Sync),
    ) -> Result<Response<Body>, BoxError> {
        let mut parser = HeadParser::new(request.head.method == Method::HEAD, request.is_for_client);
        let head = poll_fn(|context| self.poll_head(context, &mut parser, on_interim)).await?;
        self.connection.on_response(&head);
        let mut response = Response::new(());
        *response.status_mut() = head.status;
        *response.headers_mut() = head.headers;
        if head.status == StatusCode::SWITCHING_PROTOCOLS {
            poll_fn(|context| self.poll_send(context)).await?;
            response.extensions_mut().insert(self.connection.into_socket());
            return Ok(response.map(|()| Body::empty()));
        }
        if !request.is_for_client {
            response.extensions_mut().insert(self.connection.reach);
        }
        if head.body == BodyDecoder::UntilClose && self.connection.has_tls() {
            response.extensions_mut().insert(OpenEnd);
        }
        self.decoder = head.body;
        // An origin that answers early may take the rest of the upload for further requests. A login has no other connection.
        let is_doubtful = !self.is_sent || head.describes_absent_body;
        if !head.keeps_alive || (is_doubtful && matches!(self.keeper, Keeper::Shared(_))) {
            self.keeper = Keeper::Nobody;
        }
        Ok(response.map(|()| self.into_body()))
    }

    fn poll_head(
        &mut self,
        context: &mut Context<'_>,
        parser: &mut HeadParser,
        on_interim: &dyn Fn(),
    ) -> Poll<Result<ResponseHead, BoxError>> {
        let _ = self.poll_send(context)?;
        loop {
            let parsed = if self.connection.input.is_empty() {
                None
            } else {
                parser.parse(&mut self.connection.input)?
            };
            match parsed {
                Some(head) if head.is_interim() => on_interim(),
                Some(head) => return Poll::Ready(Ok(head)),
                None if ready!(self.connection.poll_read(context))? > 0 => {}
                None => return Poll::Ready(Err(WireError::Closed.into())),
            }
        }
    }

    /// Writes the request. The frames of its body that are ready go into one write.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        while !self.is_sent {
            let is_waiting = self.connection.takes_output() && self.fill_output(context)?.is_pending();
            if self.connection.poll_write(context)?.is_pending() {
                self.body.on_blocked_receiver();
                return Poll::Pending;
            }
            if is_waiting {
                return Poll::Pending;
            }
            self.is_sent = self.encoder.is_ended();
        }
        Poll::Ready(Ok(()))
    }

    /// Adds the body to the output, until that is full or the body has ended.
    fn fill_output(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        let Http1Connection { output, buffer_size, .. } = &mut *self.connection;
        while !self.encoder.is_ended() && output.len() < *buffer_size {
            if self.pending.is_empty() {
                match ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?.map(Frame::into_data)
                {
                    Some(Ok(data)) => self.pending = data,
                    Some(Err(frame)) => {
                        self.encoder.end(output, &frame.into_trailers().unwrap_or_default())?
                    }
                    None => self.encoder.end(output, &HeaderMap::new())?,
                }
            }
            if !self.pending.is_empty() {
                self.encoder.data(output, &self.pending.split_to(self.pending.len().min(*buffer_size)))?;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Returns the next frame of the response, and goes on with the request.
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, BoxError>> {
        let _ = self.poll_send(context)?;
        loop {
            match self.decoder.decode(&mut self.connection.input)? {
                Some(Decoded::Data(data)) => return Poll::Ready(Ok(Some(Frame::data(data)))),
                Some(Decoded::Trailers(trailers)) => return Poll::Ready(Ok(Some(Frame::trailers(trailers)))),
                Some(Decoded::End) => return Poll::Ready(Ok(None)),
                None => {}
            }
            match ready!(self.connection.poll_read(context)) {
                Ok(0) => self.decoder.on_close()?,
                Ok(_) => {}
                // Only TLS can call the end of a connection unexpected.
                Err(error)
                    if error.kind() == io::ErrorKind::UnexpectedEof
                        && self.decoder == BodyDecoder::UntilClose =>
                {
                    return Poll::Ready(Err(UnconfirmedEnd.into()));
                }
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
    }

    fn into_body(self) -> Body {
        let is_empty = self.decoder == BodyDecoder::Ended;
        if !self.is_sent {
            let (sender, mut frames) = mpsc::channel(1);
            // The task ends with the response, whose reader has the deadline, or with a pause in the rest of the upload.
            tokio::spawn(self.run_in_both_directions(sender));
            let frames = futures::stream::poll_fn(move |context| frames.poll_recv(context));
            return if is_empty { Body::empty() } else { Body::new(StreamBody::new(frames)) };
        }
        if is_empty {
            self.release();
            return Body::empty();
        }
        Body::new(ResponseBody(Some(self)))
    }

    /// Goes on with an upload whose response has begun. Its client may read nothing before it has written all.
    async fn run_in_both_directions(mut self, frames: mpsc::Sender<Result<Frame<Bytes>, BoxError>>) {
        while self.decoder != BodyDecoder::Ended {
            let room = tokio::select! {
                biased;
                room = frames.reserve() => room,
                Err(error) = poll_fn(|context| self.poll_send(context)) => {
                    return drop(frames.send(Err(error)).await);
                }
            };
            let Ok(room) = room else { return };
            tokio::select! {
                biased;
                frame = poll_fn(|context| self.poll_frame(context)) => match frame {
                    Ok(Some(frame)) => room.send(Ok(frame)),
                    Ok(None) => {}
                    Err(error) => return room.send(Err(error)),
                },
                () = frames.closed() => return,
            }
        }
        drop(frames);
        let body = self.body.clone();
        let rest = poll_fn(|context| match self.poll_send(context) {
            Poll::Ready(sent) => Poll::Ready(sent.is_ok()),
            Poll::Pending => self.connection.poll_read(context).map(|_| false),
        });
        if body.while_active(IDLE_TIMEOUT, rest).await == Some(true) {
            self.release();
        }
    }

    /// Gives the connection to its keeper, after the ends of both messages.
    fn release(self) {
        let Self { mut connection, keeper, .. } = self;
        if !connection.input.is_empty() {
            return;
        }
        connection.shrink();
        match keeper {
            Keeper::Shared(idle) => _ = idle.upgrade().map(|idle| idle.insert(connection)),
            Keeper::Login(login) => drop(login.send(connection)),
            Keeper::Nobody => {}
        }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(transfer) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(transfer.poll_frame(context));
        if frame.is_err() {
            self.0 = None;
        } else if let Some(ended) = self.0.take_if(|transfer| transfer.decoder == BodyDecoder::Ended) {
            ended.release();
        }
        Poll::Ready(frame.transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}
