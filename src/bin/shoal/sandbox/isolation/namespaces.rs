//! Moves the sandbox, and each wrapper, into the namespaces of an isolated sandbox.
//!
//! Both must still have a single thread (user_namespaces(7)). They share these files in the sandbox's directory:
//!
//! | file in `.isolation` | content |
//! |---|---|
//! | `user` | a link to the user namespace, if the sandbox needed one |
//! | `HOST.net`, `HOST.ipc` | links to that host's network and IPC namespaces |
//! | `resolv.conf`, `nsswitch.conf`, `hosts`, `HOST.hostname` | what a host finds in `/etc` |
//! | `HOST.names` | the table of its proxy |
//! | `HOST.shm` | its `/dev/shm`, which a killed server leaves files in |

use super::address_of;
use super::stack::NetworkStack;
use anyhow::Context as _;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getegid, geteuid, sethostname};
use rustix::thread::{CapabilitySet, capabilities, remove_capability_from_bounding_set};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

const NEEDED: CapabilitySet =
    CapabilitySet::SYS_ADMIN.union(CapabilitySet::NET_ADMIN).union(CapabilitySet::NET_RAW);
const SHARED_FILES: [&str; 3] = ["resolv.conf", "nsswitch.conf", "hosts"];
/// glibc asks nscd first, which would answer from the outer network.
const NSCD_DIRECTORY: &str = "/var/run/nscd";
const UNUSED: Option<&str> = None;

pub(in crate::sandbox) struct SandboxNamespaces(PathBuf);

impl SandboxNamespaces {
    pub(in crate::sandbox) fn of(sandbox_directory: &Path) -> Self {
        Self(sandbox_directory.join(".isolation"))
    }

    /// Gives this process the right to create networks, and the hosts' resolver, which its agents use for health checks.
    /// Returns why the hosts can have no names, if that is so.
    pub(super) fn create(&self, hosts: &[&str]) -> anyhow::Result<Option<anyhow::Error>> {
        self.write_files(hosts).with_context(|| format!("cannot write to {}", self.0.display()))?;
        // A user namespace can map only one user, so in it nginx and HAProxy cannot drop root's privileges.
        if !capabilities(None)?.effective.contains(NEEDED) {
            create_user_namespace().context("cannot create a user namespace")?;
            symlink(format!("/proc/{}/ns/user", std::process::id()), self.0.join("user"))?;
        }
        let name_server = super::names::try_out(hosts.len());
        if let Ok(address) = name_server {
            fs::write(self.0.join("resolv.conf"), format!("nameserver {address}\n"))?;
        }
        self.replace_resolver(None)?;
        Ok(name_server.err())
    }

    pub(super) fn names_directory(&self, host: &str) -> PathBuf {
        self.0.join(format!("{host}.names"))
    }

    /// Tells wrappers where a host's network is.
    pub(super) fn publish(&self, host: &str, stack: &NetworkStack) -> io::Result<()> {
        for (kind, path) in stack.paths() {
            let link = self.0.join(format!("{host}.{kind}"));
            fs::remove_file(&link).ok();
            symlink(path, link)?;
        }
        Ok(())
    }

    /// Moves a wrapper onto a host that is on.
    pub(in crate::sandbox) fn enter(&self, host: &str) -> anyhow::Result<()> {
        let network = File::open(self.0.join(format!("{host}.net")))?;
        let ipc = File::open(self.0.join(format!("{host}.ipc")))?;
        let user = self.0.join("user");
        if user.is_symlink() {
            let held = capabilities(None)?.permitted;
            setns(File::open(user)?, CloneFlags::CLONE_NEWUSER)?;
            // The programs of root would keep all capabilities of the namespace. Those of other users lose them anyway.
            for capability in capabilities(None)?.permitted.difference(held).iter() {
                remove_capability_from_bounding_set(capability)?;
            }
        }
        setns(network, CloneFlags::CLONE_NEWNET)?;
        setns(ipc, CloneFlags::CLONE_NEWIPC)?;
        unshare(CloneFlags::CLONE_NEWUTS)?;
        sethostname(host)?;
        self.replace_resolver(Some(host))?;
        let shared_memory = Path::new("/dev/shm");
        let is_in_use = self.0.starts_with(shared_memory)
            || std::env::current_dir().is_ok_and(|here| here.starts_with(shared_memory));
        if shared_memory.is_dir() && !is_in_use {
            mount(Some(&self.0.join(format!("{host}.shm"))), shared_memory, UNUSED, MsFlags::MS_BIND, UNUSED)
                .context("cannot mount over /dev/shm")?;
        }
        Ok(())
    }

    fn write_files(&self, hosts: &[&str]) -> io::Result<()> {
        fs::create_dir(&self.0)?;
        let write = |name: &str, text: &str| {
            fs::write(self.0.join(name), text)?;
            fs::set_permissions(self.0.join(name), Permissions::from_mode(0o644))
        };
        let mut addresses = "127.0.0.1 localhost\n::1 localhost\n".to_owned();
        for (number, host) in hosts.iter().enumerate() {
            addresses += &format!("{} {host}\n", address_of(number));
            write(&format!("{host}.hostname"), &format!("{host}\n"))?;
            let shared_memory = self.0.join(format!("{host}.shm"));
            fs::create_dir(&shared_memory)?;
            fs::set_permissions(shared_memory, Permissions::from_mode(0o1777))?;
        }
        write("hosts", &addresses)?;
        write("resolv.conf", "nameserver 127.0.0.1\n")?;
        // Other sources, such as systemd-resolved, are behind Unix sockets, which reach across network namespaces.
        let sources = fs::read("/etc/nsswitch.conf").unwrap_or_default();
        let sources = String::from_utf8_lossy(&sources);
        let kept: Vec<&str> =
            sources.lines().filter(|line| !line.trim_start().starts_with("hosts")).collect();
        write("nsswitch.conf", &format!("{}\nhosts: files dns\n", kept.join("\n")))
    }

    fn replace_resolver(&self, host: Option<&str>) -> anyhow::Result<()> {
        let create = || -> io::Result<()> {
            unshare(CloneFlags::CLONE_NEWNS)?;
            // systemd shares `/`, so the mounts below would otherwise replace the machine's own files.
            mount(UNUSED, "/", UNUSED, MsFlags::MS_REC | MsFlags::MS_SLAVE, UNUSED)?;
            if Path::new(NSCD_DIRECTORY).is_dir() {
                mount(Some("tmpfs"), NSCD_DIRECTORY, Some("tmpfs"), MsFlags::MS_RDONLY, UNUSED)?;
            }
            Ok(())
        };
        create().context("cannot create a mount namespace")?;
        let shared = SHARED_FILES.map(|name| (name.to_owned(), name));
        let own = shared.into_iter().chain(host.map(|host| (format!("{host}.hostname"), "hostname")));
        let own: Vec<_> = own.map(|(source, name)| (self.0.join(source), name)).collect();
        replace_in_etc(&own).context("cannot mount over /etc")
    }
}

/// Covers `/etc` with a directory that has these files, and mounts of all its other entries.
///
/// A mount over just one file would vanish when the machine replaces that file, as resolver daemons do with `resolv.conf`. An
/// overlay would not, but older kernels refuse it to ordinary users, and all kernels do in most containers.
fn replace_in_etc(files: &[(PathBuf, &str)]) -> io::Result<()> {
    let (etc, covered) = (Path::new("/etc"), File::open("/etc")?);
    mount(Some("tmpfs"), etc, Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;
    for (source, name) in files {
        fs::copy(source, etc.join(name))?;
    }
    for entry in fs::read_dir(format!("/proc/self/fd/{}", covered.as_raw_fd()))? {
        let entry = entry?;
        let (source, target, kind) = (entry.path(), etc.join(entry.file_name()), entry.file_type()?);
        if target.exists() {
            continue;
        }
        if kind.is_symlink() {
            symlink(fs::read_link(source)?, target)?;
            continue;
        }
        if kind.is_dir() {
            fs::create_dir(&target)?
        } else {
            drop(File::create(&target)?)
        }
        match mount(Some(&source), &target, UNUSED, MsFlags::MS_BIND | MsFlags::MS_REC, UNUSED) {
            // A temporary file may have gone since the listing.
            Ok(()) | Err(nix::Error::ENOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The user keeps their own ID, because Postgres refuses to run as root.
fn create_user_namespace() -> io::Result<()> {
    let (user, group) = (geteuid(), getegid());
    unshare(CloneFlags::CLONE_NEWUSER)?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
}
