//! Reads files without blocking on named pipes.
//!
//! Opening a named pipe blocks until another process writes to it. If a named pipe has the place of a
//! configuration file, the agent would hang without a message. The functions of this module return an error
//! instead.

use crate::host::edge::disk::NO_WAITING;
use crate::host::os::shell_word;
use crate::model::read_text;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::{Uid, User};
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long reading waits for the writer of a named pipe.
const PIPE_PATIENCE: Duration = Duration::from_secs(5);

/// Reads a text file of at most `bytes_max` bytes that the user has named. It may be a pipe, as in
/// `--key-file <(decrypt keys)`.
pub fn read_input(path: &Path, bytes_max: usize) -> io::Result<(Metadata, String)> {
    read_within(path, bytes_max, PIPE_PATIENCE).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => {
            io::Error::new(error.kind(), format!("{error}{}", explain_denial(path).unwrap_or_default()))
        }
        _ => error,
    })
}

/// Names the file or directory that keeps this process from reading `path`, its owner, and the remedy.
fn explain_denial(path: &Path) -> Option<String> {
    let user_name =
        |uid: Uid| User::from_uid(uid).ok().flatten().map_or_else(|| uid.to_string(), |user| user.name);
    // Everything inside a closed directory is invisible, so the first visible part is the obstacle.
    let (obstacle, about) =
        path.ancestors().find_map(|part| Some((part.display(), part.metadata().ok()?)))?;
    let (owner, user) = (user_name(Uid::from_raw(about.uid())), user_name(Uid::effective()));
    let quoted = shell_word(&obstacle.to_string());
    let remedy = if about.is_dir() {
        format!("move the file to a directory that {user} can enter")
    } else if owner == user {
        format!("run `chmod 0600 {quoted}`")
    } else {
        format!("if the agent runs as {user}, run `chown {} {quoted}` as root", shell_word(&user))
    };
    Some(format!(
        ": {obstacle} belongs to {owner} and has mode {:04o}, but this process runs as {user}; {remedy}",
        about.mode() & 0o7777
    ))
}

static HAS_READ_A_PIPE: AtomicBool = AtomicBool::new(false);

/// Whether any input of this process was a pipe. Reading that input again would block, or find nothing.
pub(crate) fn has_read_a_pipe() -> bool {
    HAS_READ_A_PIPE.load(Ordering::Relaxed)
}

/// The path of a key file or token file for an error. If not even its first directory exists, it may be the secret itself.
pub(crate) fn path_of_secret(path: &Path) -> std::path::PathBuf {
    /// No key or token is shorter.
    const SECRET_BYTES_MIN: usize = 16;
    let is_path = path.ancestors().any(|part| part.file_name().is_some() && part.exists());
    if is_path || path.as_os_str().len() < SECRET_BYTES_MIN {
        return path.to_owned();
    }
    "*** (expected the path of a file, but this may be the secret itself)".into()
}

fn read_within(path: &Path, bytes_max: usize, patience: Duration) -> io::Result<(Metadata, String)> {
    let mut file = OpenOptions::new().read(true).custom_flags(NO_WAITING).open(path)?;
    let about = file.metadata()?;
    let mut bytes = Vec::new();
    if about.file_type().is_fifo() {
        HAS_READ_A_PIPE.store(true, Ordering::Relaxed);
        // An anonymous pipe, below /dev/fd, already has a writer. A user may be typing a password there, so
        // there is no time limit.
        let is_named = path.canonicalize().is_ok();
        read_pipe(&mut file, bytes_max, is_named.then_some(patience), &mut bytes)?;
    } else {
        file.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    }
    if bytes.len() > bytes_max {
        return Err(io::Error::other(format!("it is larger than {bytes_max} bytes")));
    }
    let text = read_text(bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    Ok((about, text))
}

/// Reads until the writer closes the pipe. `patience` limits the wait for a pipe that may have no writer.
fn read_pipe(
    file: &mut File,
    bytes_max: usize,
    patience: Option<Duration>,
    bytes: &mut Vec<u8>,
) -> io::Result<()> {
    let timeout =
        patience.map_or(PollTimeout::NONE, |p| PollTimeout::try_from(p).unwrap_or(PollTimeout::MAX));
    let mut piece = [0; 4_096];
    while bytes.len() <= bytes_max {
        match file.read(&mut piece) {
            Ok(0) if patience.is_none() || !bytes.is_empty() => return Ok(()),
            Ok(0) => {}
            Ok(count) => {
                bytes.extend_from_slice(&piece[..count]);
                continue;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        }
        let mut wanted = [PollFd::new(file.as_fd(), PollFlags::POLLIN)];
        if poll(&mut wanted, timeout)? == 0 {
            return Err(io::Error::new(
                ErrorKind::TimedOut,
                "it is a named pipe without a writer, expected a file",
            ));
        }
        let found = wanted[0].revents().unwrap_or(PollFlags::empty());
        if !found.contains(PollFlags::POLLIN) {
            return Ok(());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::stat::Mode;
    use std::io::Write as _;

    const SOON: Duration = Duration::from_millis(50);

    fn pipe() -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("pipe");
        nix::unistd::mkfifo(&path, Mode::S_IRWXU).expect("makes a pipe");
        (dir, path)
    }

    #[test]
    fn named_pipe_without_a_writer_is_an_error() {
        let (dir, path) = pipe();
        let error = read_within(&path, 100, SOON).expect_err("nobody writes").to_string();
        assert!(error.contains("named pipe without a writer"), "{error}");
        assert!(
            crate::host::edge::disk::disk()
                .open_regular(&path)
                .expect_err("no file")
                .to_string()
                .contains("a named pipe, expected a regular file")
        );
        assert!(
            crate::host::edge::disk::disk()
                .open_regular(dir.path())
                .expect_err("no file")
                .to_string()
                .contains("a directory")
        );
    }

    #[test]
    fn reads_a_pipe_until_its_end() {
        let (_dir, path) = pipe();
        let to = path.clone();
        let writer = std::thread::spawn(move || {
            let mut pipe = OpenOptions::new().write(true).open(to).expect("there is a reader");
            for piece in ["one\n", "two\n"] {
                pipe.write_all(piece.as_bytes()).expect("is read");
            }
        });
        assert_eq!(read_within(&path, 100, Duration::from_secs(20)).expect("reads").1, "one\ntwo\n");
        writer.join().expect("ends");
        // An anonymous pipe, as a shell creates for `<(...)`.
        let (reader, mut writer) = std::io::pipe().expect("makes a pipe");
        writer.write_all(b"key").expect("there is room");
        drop(writer);
        let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&reader));
        assert_eq!(read_within(Path::new(&path), 100, SOON).expect("reads").1, "key");
    }

    #[test]
    fn rejects_an_endless_file() {
        let error = read_within(Path::new("/dev/zero"), 100, SOON).expect_err("no end").to_string();
        assert_eq!(error, "it is larger than 100 bytes");
    }

    #[test]
    fn denial_names_the_obstacle_with_its_owner_and_a_remedy() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = explain_denial(file.path()).unwrap();
        assert!(
            text.contains("belongs to") && text.ends_with(&format!("`chmod 0600 {}`", file.path().display())),
            "{text}"
        );
        assert!(explain_denial(Path::new("/invisible/keys")).unwrap().starts_with(": / belongs to"));
    }
}
