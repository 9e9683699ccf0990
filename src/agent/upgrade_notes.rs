//! Finds the changelog's upgrade steps in a configuration, so that `shoal config check` and `shoal render` can name them.
//!
//! Each release replaces these notes. They are about valid configurations whose meaning changes, because the others are
//! errors anyway.

use std::path::Path;

/// Text of the nginx template whose guide put `proxy_set_header` into each `location`.
const OLD_NGINX_TEMPLATE_MARK: &str = "zone {{ name|ident }} ";

/// A warning if `path` is a copy of the previous release's nginx template, which is harmful with any version.
pub fn old_template(path: &Path) -> Option<String> {
    // Reading a pipe would take the template away from the renderer.
    if !path.is_file() {
        return None;
    }
    let (_, text) = crate::node::files::read_input(path, 1 << 20).ok()?;
    if !text.contains(OLD_NGINX_TEMPLATE_MARK) {
        return None;
    }
    Some(format!(
        "template {} is from 0.7.0 or earlier, and 0.7.0's lines for a `location` can let clients forge their address; replace \
         it as the changelog says",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_template_is_recognised_and_the_shipped_ones_are_not() {
        let old = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&old, "upstream web {\n    zone {{ name|ident }} 1024k;\n}\n").unwrap();
        assert!(old_template(old.path()).unwrap().contains("is from 0.7.0"));
        for name in ["nginx-upstreams.conf.j2", "haproxy-backends.cfg.j2", "haproxy.cfg.j2"] {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/examples").join(name);
            assert!(path.is_file() && old_template(&path).is_none(), "{name}");
        }
    }
}
