//! The table `[tokens]`: the name and the file of each named token.

use super::access::read_secrets;
use super::{ConfigFault, RawConfig};
use crate::api::access::Token;
use crate::api::access::tokens::{NamedTokens, TokenName};
use crate::node::files;
use std::path::{Path, PathBuf};

const KEY: &str = "tokens";
const TABLE_WANT: &str =
    r#"a table of names, each with the path of a file, such as monitor = "/etc/shoal/monitor.token""#;
const FILE_WANT: &str = "a file with a secret of 16 to 512 visible ASCII characters on each line";
/// Each request over TCP is compared with all secrets.
const SECRETS_MAX: usize = 256;

#[derive(Debug, Clone, Default)]
pub(super) struct TokenConfig {
    files: Vec<(TokenName, PathBuf)>,
    pub(super) secrets: NamedTokens,
}

impl TokenConfig {
    /// `single` is the token of `http_token_file`.
    pub(super) fn from_raw(raw: &RawConfig, single: Option<&Token>) -> Result<Self, ConfigFault> {
        let mut config = Self::default();
        for (name, value) in raw.table(KEY, TABLE_WANT)?.into_iter().flatten() {
            let (key, path) = (format!("{KEY}.{name}"), value.as_str().map(Path::new));
            let fault = |want: &str| ConfigFault::Value {
                origin: raw.origin_inside(KEY, 0, name),
                key: key.clone(),
                value: path.map_or("***".to_owned(), |path| format!("{:?}", files::path_of_secret(path))),
                want: want.to_owned(),
            };
            let name = TokenName::new(name).ok_or_else(|| fault(TokenName::WANT))?;
            let path = path.filter(|path| path.exists() || super::raw::known(name.as_str()).is_none());
            let path = path.ok_or_else(|| fault("the path of a file; settings belong above all tables"))?;
            let text = read_secrets(&key, path)?
                .ok_or_else(|| fault("a file that others cannot read (chmod 0600)"))?;
            let lines: Vec<&str> = text
                .lines()
                .map(str::trim)
                .filter(|line| !line.is_empty() && !line.starts_with('#'))
                .collect();
            if lines.is_empty() {
                return Err(fault(FILE_WANT));
            }
            for line in lines {
                let secret = Token::new(line).ok_or_else(|| fault(FILE_WANT))?;
                if single == Some(&secret)
                    || config.secrets.name_of(line.as_bytes()).is_some_and(|other| other != name)
                {
                    return Err(fault("a secret that no other token has"));
                }
                config.secrets.0.push((name, secret));
            }
            if config.secrets.0.len() > SECRETS_MAX {
                return Err(fault(&format!("at most {SECRETS_MAX} secrets for all tokens")));
            }
            config.files.push((name, path.to_owned()));
        }
        Ok(config)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &TokenName> {
        self.files.iter().map(|(name, _)| name)
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().map(|(_, path)| path.as_path())
    }

    pub(super) fn show(&self, table: &mut toml::Table) {
        let files = self
            .files
            .iter()
            .map(|(name, path)| (name.as_str().to_owned(), path.display().to_string().into()));
        if !self.files.is_empty() {
            table.insert(KEY.to_owned(), files.collect::<toml::Table>().into());
        }
    }
}
