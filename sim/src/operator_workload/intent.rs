//! The operator's commands, and which members each of them is intended to affect.

/// A run of `quorractl`.
#[derive(Clone, Debug)]
pub(crate) enum Command {
    /// `member add`
    Add { at: usize, is_learner: bool },
    /// `member replace`. `gives_url` is whether `--peer-urls` names the machine `to`.
    Replace { name: String, to: usize, gives_url: bool },
    /// `member replace` with a name that no member has.
    Typo(String),
    /// `member retire`, with names and machines.
    Retire(Naming, Vec<(String, usize)>),
    /// `upgrade finalize`
    Finalize,
}

/// How `member retire` is told about machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    /// The command lists the machines that leave, by name.
    Names,
    /// The command lists the machines that leave, as `NAME=PEER_URL`.
    Pairs,
    /// The command lists the machines that stay, and all others leave.
    Keep,
}

impl Naming {
    /// Whether the member on this machine must leave.
    pub(super) fn retires(self, machines: &[(String, usize)], machine: usize) -> bool {
        machines.iter().any(|(_, at)| *at == machine) != (self == Self::Keep)
    }
}

/// Which members a simulated task may remove or promote. Its requests are checked against this.
#[derive(Debug)]
pub(crate) enum Intent {
    /// It removes and promotes no member.
    Nothing,
    /// The task starts this machine, and may replace the member that ran there before its disk was wiped.
    Rejoin(usize),
    Command(Command),
}
