//! A client that keeps the dictionaries of a host as a browser does (RFC 9842), and decodes what it gets.

use std::io::Read;

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use sha2::{Digest, Sha256};

use crate::http::{self, ResponseHead};

/// A visitor of one host.
#[derive(Clone)]
pub struct ReturningVisitor {
    gateway: String,
    host: String,
    /// Further header lines of each request, each of which ends with CRLF.
    pub headers: String,
    /// One for each pattern.
    pub dictionaries: Vec<Dictionary>,
}

/// A file that was offered.
#[derive(Clone)]
pub struct Dictionary {
    /// The URLs for which it is named, with at most one `*`.
    pub pattern: String,
    /// Its ID, in quotes.
    pub id: String,
    /// Its bytes.
    pub data: Vec<u8>,
}

/// A decoded response.
pub struct Loaded {
    /// Its head.
    pub head: ResponseHead,
    /// The size of its body as it was sent.
    pub sent: usize,
    /// The decoded body.
    pub data: Vec<u8>,
}

impl Loaded {
    /// Returns whether it was sent as a difference.
    pub fn is_difference(&self) -> bool {
        self.head.header("content-encoding") == Some("dcb")
    }
}

impl ReturningVisitor {
    /// Creates a visitor without dictionaries.
    pub fn new(gateway: &impl ToString, host: &str) -> Self {
        Self {
            gateway: gateway.to_string(),
            host: host.to_owned(),
            headers: String::new(),
            dictionaries: Vec::new(),
        }
    }

    /// Loads a file with the dictionary of the longest pattern, and keeps it if it is offered.
    ///
    /// # Errors
    /// The request fails, or the body cannot be decoded.
    pub fn load(&mut self, target: &str) -> Result<Loaded> {
        let path = target.split('?').next().unwrap_or(target);
        let matches = |known: &&Dictionary| match known.pattern.split_once('*') {
            Some((start, end)) => path.starts_with(start) && path.ends_with(end),
            None => path == known.pattern,
        };
        let old = self.dictionaries.iter().filter(matches).max_by_key(|known| known.pattern.len());
        let names = old.map_or("Accept-Encoding: gzip, br\r\n".to_owned(), |old| {
            let hash = BASE64_STANDARD.encode(Sha256::digest(&old.data));
            format!(
                "Accept-Encoding: gzip, br, dcb\r\nAvailable-Dictionary: :{hash}:\r\nDictionary-ID: {}\r\n",
                old.id
            )
        });
        let headers = format!("{names}{}", self.headers);
        let response = http::send_to_host(&self.gateway, &self.host, target, &headers)?.read_response()?;
        ensure!(response.is_complete, "{target} is incomplete");
        let data = decode(response.head.header("content-encoding"), &response.body, old)?;
        let offer =
            response.head.header("use-as-dictionary").and_then(|offer| offer.strip_prefix("match=\""));
        if let Some((pattern, id)) = offer.and_then(|offer| offer.split_once("\", id=")) {
            let offered =
                Dictionary { pattern: pattern.replace('\\', ""), id: id.to_owned(), data: data.clone() };
            self.dictionaries.retain(|known| known.pattern != offered.pattern);
            self.dictionaries.push(offered);
        }
        Ok(Loaded { head: response.head, sent: response.body.len(), data })
    }
}

fn decode(coding: Option<&str>, body: &[u8], old: Option<&Dictionary>) -> Result<Vec<u8>> {
    let mut decoder: Box<dyn Read> = match (coding, old) {
        (None, _) => Box::new(body),
        (Some("gzip"), _) => Box::new(flate2::read::GzDecoder::new(body)),
        (Some("br"), _) => Box::new(brotli::Decompressor::new(body, 0)),
        (Some("dcb"), Some(old)) => {
            let start = [&b"\xffDCB"[..], &Sha256::digest(&old.data)].concat();
            let stream = body.strip_prefix(&start[..]).context("the difference names another dictionary")?;
            Box::new(brotli::Decompressor::new_with_custom_dict(stream, 0, old.data.clone().into()))
        }
        (Some(other), _) => bail!("the coding {other} was not asked for"),
    };
    let mut data = Vec::new();
    decoder.read_to_end(&mut data)?;
    Ok(data)
}
