//! What commands and daemons share to speak with their user: output, failures, exit codes and signals.

pub(crate) mod drains;
pub(crate) mod failure;
pub(crate) mod output;
pub(crate) mod routing;
pub(crate) mod signals;
pub(crate) mod spans;
pub(crate) mod table;

use std::process::ExitCode;

/// The result of a command, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// 0: success.
    Done,
    /// 1: the answer is negative (an unknown id, no usable instance), or the agent could not carry out the
    /// request.
    No,
    /// 2: invalid arguments or configuration.
    Usage,
    /// 3: no agent at the socket.
    NoAgent,
    /// The exit code of the command that `heartbeat` ran.
    Command(u8),
}

impl Exit {
    /// The process's exit code.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::No => 1,
            Self::Usage => 2,
            Self::NoAgent => 3,
            Self::Command(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}
