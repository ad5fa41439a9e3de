//! The head of a request for an origin or a member. It borrows the headers, so an attempt costs no copy of them.

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};

/// Room for the changes of a usual request.
const USUAL_CHANGES: usize = 4;

/// A method and headers, with the changes for one destination.
#[derive(Clone)]
pub(crate) struct Head<'a> {
    pub(crate) method: Method,
    borrowed: &'a HeaderMap,
    /// Each hides the borrowed lines with its name, and adds its own if it has one.
    changes: Vec<(HeaderName, Option<HeaderValue>)>,
}

impl<'a> Head<'a> {
    pub(crate) fn new(method: Method, borrowed: &'a HeaderMap) -> Self {
        Self { method, borrowed, changes: Vec::with_capacity(USUAL_CHANGES) }
    }

    pub(crate) fn of(request: &'a Request<()>) -> Self {
        Self::new(request.method().clone(), request.headers())
    }

    /// Returns all lines.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
        let kept = self.borrowed.iter().filter(|(name, _)| !self.is_changed(name));
        kept.chain(self.changes.iter().filter_map(|(name, line)| Some((name, line.as_ref()?))))
    }

    /// Returns the lines of a field.
    pub(crate) fn get_all(&self, name: &HeaderName) -> impl Iterator<Item = &HeaderValue> {
        let kept = (!self.is_changed(name)).then(|| self.borrowed.get_all(name)).into_iter().flatten();
        let changes = self.changes.iter().filter(move |(changed, _)| changed == name);
        kept.chain(changes.filter_map(|(_, line)| line.as_ref()))
    }

    /// Returns the first line of a field.
    pub(crate) fn get(&self, name: &HeaderName) -> Option<&HeaderValue> {
        self.get_all(name).next()
    }

    /// Replaces a field by one line, or by none.
    pub(crate) fn set(&mut self, name: HeaderName, line: Option<HeaderValue>) {
        self.changes.retain(|(changed, _)| *changed != name);
        self.changes.push((name, line));
    }

    /// Replaces the fields that these lines name.
    pub(crate) fn set_all<'l>(&mut self, lines: impl IntoIterator<Item = (&'l HeaderName, &'l HeaderValue)>) {
        let mut earlier = self.changes.len();
        for (name, line) in lines {
            earlier -= self.changes.extract_if(..earlier, |(changed, _)| changed == name).count();
            self.changes.push((name.clone(), Some(line.clone())));
        }
    }

    /// Returns a copy for a client that needs its own headers.
    pub(crate) fn to_request(&self, url: Uri) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = url;
        let headers = request.headers_mut();
        headers.clone_from(self.borrowed);
        self.changes.iter().for_each(|(name, _)| drop(headers.remove(name)));
        for (name, line) in &self.changes {
            line.iter().for_each(|line| _ = headers.append(name, line.clone()));
        }
        request
    }

    fn is_changed(&self, name: &HeaderName) -> bool {
        self.changes.iter().any(|(changed, _)| changed == name)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn headers() -> impl Strategy<Value = HeaderMap> {
        let line = ("host|accept|x-a|x-b", 0..4_u16);
        let to_map = |lines: Vec<(String, u16)>| {
            lines.into_iter().map(|(name, value)| (name.parse().unwrap(), value.into())).collect()
        };
        prop::collection::vec(line, 0..6).prop_map(to_map)
    }

    proptest! {
        #[test]
        fn the_changes_equal_those_of_a_copy(base in headers(), first in headers(), second in headers()) {
            let mut head = Head::new(Method::GET, &base);
            let mut copy = base.clone();
            head.set_all(&first);
            copy.extend(first);
            head.set(http::header::HOST, None);
            copy.remove(http::header::HOST);
            head.set_all(&second);
            copy.extend(second);
            let lines: HeaderMap = head.lines().map(|(name, line)| (name.clone(), line.clone())).collect();
            prop_assert_eq!(&lines, &copy);
            prop_assert_eq!(head.to_request(Uri::default()).into_parts().0.headers, lines);
            prop_assert_eq!(head.get(&http::header::ACCEPT), copy.get(http::header::ACCEPT));
        }
    }
}
