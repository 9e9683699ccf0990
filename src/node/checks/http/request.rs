//! Builds the requests of HTTP checks and follows redirects.
//!
//! Headers are set and dropped as in Go's HTTP client, which Consul uses.

use super::super::net::CheckAddress;
use super::CheckFault;
use crate::model::{HttpCheck, parse_http_url};
use ::http::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, LOCATION, TRAILER,
    TRANSFER_ENCODING, USER_AGENT, WWW_AUTHENTICATE,
};
use ::http::uri::PathAndQuery;
use ::http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri, Version};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use percent_encoding::percent_decode_str;
use url::{Host, Url};

/// The method for display.
pub(super) fn method_word(http: &HttpCheck) -> &str {
    if http.method.is_empty() { "GET" } else { &http.method }
}

/// The method as Go's errors begin: `Get`.
pub(super) fn operation(http: &HttpCheck) -> String {
    let method = method_word(http);
    let rest = method.to_lowercase();
    method.chars().take(1).chain(rest.chars().skip(1)).collect()
}

/// One request.
#[derive(Debug, Clone)]
pub(super) struct CheckRequest {
    url: Url,
    endpoint: CheckAddress,
    method: Method,
    /// All headers except `Host` and those that describe the body.
    headers: HeaderMap,
    /// Replaces the host of the URL in the `Host` header.
    host: Option<HeaderValue>,
    body: Bytes,
}

impl CheckRequest {
    /// Creates the first request of a check.
    pub(super) fn new(http: &HttpCheck) -> Result<Self, CheckFault> {
        let url = parse(&http.url, None)?;
        let word = method_word(http);
        let method = Method::from_bytes(word.as_bytes())
            .map_err(|_| CheckFault::new(format!("method {word:?}: expected one such as GET")))?;
        let mut headers = headers(http)?;
        let host = headers.remove(HOST);
        // The HTTP client sets these headers itself.
        for own in [CONNECTION, CONTENT_LENGTH, TRAILER, TRANSFER_ENCODING] {
            headers.remove(own);
        }
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static("Consul Health Check"));
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("text/plain, text/*, */*"));
        let body = Bytes::copy_from_slice(http.body.as_bytes());
        Ok(Self { endpoint: endpoint(&url)?, url, method, headers, host, body })
    }

    pub(super) fn url(&self) -> &str {
        self.url.as_str()
    }

    /// The server to connect to.
    pub(super) const fn endpoint(&self) -> &CheckAddress {
        &self.endpoint
    }

    pub(super) fn is_https(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// Builds the message for this HTTP version.
    pub(super) fn message(&self, version: Version) -> Result<::http::Request<Full<Bytes>>, CheckFault> {
        let failed = |what: &str| CheckFault::new(format!("{what} cannot be sent in a request"));
        let target = &self.url[url::Position::BeforePath..url::Position::AfterQuery];
        let target = PathAndQuery::try_from(target).map_err(|_| failed(target))?;
        let authority = &self.url[url::Position::BeforeHost..url::Position::AfterPort];
        let host = match &self.host {
            Some(host) => host.clone(),
            None => HeaderValue::from_str(authority).map_err(|_| failed(authority))?,
        };
        let mut message = ::http::Request::new(Full::new(self.body.clone()));
        *message.headers_mut() = self.headers.clone();
        if version == Version::HTTP_2 {
            let uri = Uri::builder().scheme(self.url.scheme()).authority(host.as_bytes());
            let uri = uri.path_and_query(target).build();
            *message.uri_mut() = uri.map_err(|_| failed(&format!("host {host:?}")))?;
        } else {
            *message.uri_mut() = target.into();
            message.headers_mut().insert(HOST, host);
            message.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(credentials) = self.credentials() {
            message.headers_mut().entry(AUTHORIZATION).or_insert(credentials);
        }
        *message.version_mut() = version;
        *message.method_mut() = self.method.clone();
        Ok(message)
    }

    /// The `Authorization` header from `user:password@` in the URL.
    fn credentials(&self) -> Option<HeaderValue> {
        if self.url.username().is_empty() && self.url.password().is_none() {
            return None;
        }
        let mut plain: Vec<u8> = percent_decode_str(self.url.username()).collect();
        plain.push(b':');
        plain.extend(percent_decode_str(self.url.password().unwrap_or_default()));
        let mut value = HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(plain))).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Returns the next request if `response` is a redirect.
    pub(super) fn redirected<B>(&self, response: &Response<B>) -> Result<Option<Self>, CheckFault> {
        let keeps_body = match response.status() {
            StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND | StatusCode::SEE_OTHER => false,
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => true,
            _ => return Ok(None),
        };
        // Without a `Location` header, treat the redirect as a final response.
        let Some(location) = response.headers().get(LOCATION) else { return Ok(None) };
        let location = String::from_utf8_lossy(location.as_bytes());
        let url = parse(&location, Some(&self.url))?;
        let mut next = Self { endpoint: endpoint(&url)?, url, ..self.clone() };
        if !keeps_body {
            next.body = Bytes::new();
            next.headers.remove(CONTENT_TYPE);
            if self.method != Method::HEAD {
                next.method = Method::GET;
            }
        }
        // A configured `Host` header only applies to the original server.
        if Url::parse(&location).is_ok() {
            next.host = None;
        }
        if !is_same_or_below(&self.url, &next.url) {
            for secret in [AUTHORIZATION, COOKIE, WWW_AUTHENTICATE] {
                next.headers.remove(secret);
            }
        }
        Ok(Some(next))
    }
}

fn headers(http: &HttpCheck) -> Result<HeaderMap, CheckFault> {
    let mut headers = HeaderMap::new();
    for (name, values) in &http.headers {
        let key = HeaderName::from_bytes(name.as_bytes()).map_err(|_| {
            CheckFault::new(format!("header {name:?}: expected a name of letters, digits and dashes"))
        })?;
        for value in values.iter().filter(|v| !v.is_empty() || key != HOST) {
            let value = HeaderValue::from_str(value).map_err(|_| {
                CheckFault::new(format!("header {name:?}: {value:?}: expected one line of text"))
            })?;
            headers.append(&key, value);
        }
    }
    Ok(headers)
}

fn parse(text: &str, base: Option<&Url>) -> Result<Url, CheckFault> {
    parse_http_url(text, base).map_err(CheckFault::new)
}

fn endpoint(url: &Url) -> Result<CheckAddress, CheckFault> {
    let host = match url.host() {
        Some(Host::Domain(name)) => name.to_owned(),
        Some(Host::Ipv4(ip)) => ip.to_string(),
        Some(Host::Ipv6(ip)) => ip.to_string(),
        None => return Err(CheckFault::new(format!("url {:?}: expected a host", url.as_str()))),
    };
    let port = url.port_or_known_default().unwrap_or(80);
    Ok(CheckAddress { host, port })
}

/// Whether headers with credentials may be sent to `to` after a redirect from `from`: only to the same host
/// or a subdomain.
fn is_same_or_below(from: &Url, to: &Url) -> bool {
    let (Some(from), Some(to)) = (from.host_str(), to.host_str()) else { return false };
    to == from || to.strip_suffix(from).is_some_and(|rest| rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn http_check(url: &str) -> HttpCheck {
        HttpCheck {
            url: url.to_owned(),
            method: String::new(),
            headers: BTreeMap::new(),
            body: String::new(),
            follows_redirects: true,
            tls: crate::model::CheckTls::default(),
        }
    }

    fn first(http: &HttpCheck) -> CheckRequest {
        CheckRequest::new(http).expect("can be made")
    }

    fn redirect(request: &CheckRequest, status: u16, location: &str) -> CheckRequest {
        let response =
            Response::builder().status(status).header(LOCATION, location).body(()).expect("builds");
        request.redirected(&response).expect("is a URL").expect("leads on")
    }

    #[test]
    fn accepts_ipv4_addresses_in_brackets() {
        let request = first(&http_check("http://[127.0.0.1]:9998/health?x=1#top"));
        assert_eq!(request.endpoint(), &CheckAddress { host: "127.0.0.1".to_owned(), port: 9998 });
        let message = request.message(Version::HTTP_11).expect("can be sent");
        assert_eq!(message.uri(), "/health?x=1");
        assert_eq!(message.headers()[HOST], "127.0.0.1:9998");
        let request = first(&http_check("https://[::1]/"));
        assert_eq!(request.endpoint(), &CheckAddress { host: "::1".to_owned(), port: 443 });
    }

    #[test]
    fn default_headers_match_consul() {
        let message = first(&http_check("http://h/")).message(Version::HTTP_11).expect("can be sent");
        assert_eq!(message.headers()[USER_AGENT], "Consul Health Check");
        assert_eq!(message.headers()[ACCEPT], "text/plain, text/*, */*");
        assert_eq!(message.headers()[CONNECTION], "close");
        let mut http = http_check("http://u:p%40@h/");
        let given = [("accept", "a/b"), ("Host", "other:1"), ("Content-Length", "7"), ("X-Y", "1")];
        http.headers = given.map(|(k, v)| (k.to_owned(), vec![v.to_owned()])).into();
        let message = first(&http).message(Version::HTTP_11).expect("can be sent");
        assert_eq!(message.headers()[ACCEPT], "a/b");
        assert_eq!(message.headers()[HOST], "other:1");
        assert_eq!(message.headers()["x-y"], "1");
        assert_eq!(message.headers()[AUTHORIZATION], "Basic dTpwQA==");
        assert!(!message.headers().contains_key(CONTENT_LENGTH));
        let message = first(&http).message(Version::HTTP_2).expect("can be sent");
        assert_eq!(message.uri(), "http://other:1/");
        assert!(!message.headers().contains_key(HOST));
    }

    #[test]
    fn error_names_the_invalid_value() {
        let refused = |http: &HttpCheck| CheckRequest::new(http).expect_err("is refused").to_string();
        assert_eq!(refused(&http_check("ftp://h/")), r#"url "ftp://h/": expected http:// or https://"#);
        assert!(refused(&http_check("h:80/x")).contains("expected http:// or https://"));
        assert!(refused(&http_check("")).starts_with(r#"url "": "#));
        let mut http = http_check("http://h/");
        http.headers.insert("a b".to_owned(), vec!["x".to_owned()]);
        assert!(refused(&http).starts_with(r#"header "a b": expected"#));
        http.headers = [("a".to_owned(), vec!["x\ny".to_owned()])].into();
        assert!(refused(&http).starts_with(r#"header "a": "x\ny": expected"#));
        http.headers.clear();
        http.method = "GE T".to_owned();
        assert!(refused(&http).starts_with(r#"method "GE T": expected"#));
    }

    #[test]
    fn redirect_keeps_only_permitted_headers() {
        let mut http = http_check("http://a.example/x");
        http.method = "POST".to_owned();
        http.body = "body".to_owned();
        let given = [("Host", "other"), ("Authorization", "secret"), ("Content-Type", "t/t")];
        http.headers = given.map(|(k, v)| (k.to_owned(), vec![v.to_owned()])).into();
        let request = first(&http);

        let next = redirect(&request, 302, "y");
        assert_eq!((next.url(), &next.method), ("http://a.example/y", &Method::GET));
        assert!(next.body.is_empty() && !next.headers.contains_key(CONTENT_TYPE));
        assert!(next.host.is_some() && next.headers.contains_key(AUTHORIZATION));

        let next = redirect(&request, 307, "https://sub.a.example/z");
        assert_eq!((&next.method, next.body.as_ref()), (&Method::POST, b"body".as_slice()));
        assert!(next.is_https() && next.host.is_none() && next.headers.contains_key(AUTHORIZATION));

        let next = redirect(&request, 308, "//b.example/");
        assert_eq!(next.url(), "http://b.example/");
        assert!(!next.headers.contains_key(AUTHORIZATION));
    }

    #[test]
    fn redirect_without_location_is_a_final_response() {
        let request = first(&http_check("http://h/"));
        let bare = Response::builder().status(302).body(()).expect("builds");
        assert!(request.redirected(&bare).expect("is no error").is_none());
        let other = Response::builder().status(304).header(LOCATION, "/").body(()).expect("builds");
        assert!(request.redirected(&other).expect("is no error").is_none());
    }
}
