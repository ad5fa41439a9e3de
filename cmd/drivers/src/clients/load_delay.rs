//! A small HTTP server that delays the `load` event of a page until the page's script has finished.
//!
//! Chromium prints the document and takes the screenshot at the `load` event, which waits for all images. The page
//! includes an image from this server, and requests `/finished` at the end of its script. Chromium's virtual time could
//! also delay the event, but videos do not play in it.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::Result;

use crate::raw_http::read_request_head;

/// Timeout for receiving a request from the browser.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts an HTTP server in a thread that runs until the process ends, and returns its address. The browser waits for
/// its response, which delays the end of page loading.
pub(super) fn start_server() -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        let mut waiting = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let head =
                stream.set_read_timeout(Some(REQUEST_TIMEOUT)).and_then(|()| read_request_head(&mut stream));
            let Ok(head) = head else { continue };
            waiting.push(stream);
            if head.starts_with(b"GET /finished") {
                waiting.drain(..).for_each(respond);
            }
        }
    });
    Ok(address)
}

/// Sends an empty HTTP response.
fn respond(mut stream: TcpStream) {
    // Fails if the browser has closed the connection.
    let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n");
}
