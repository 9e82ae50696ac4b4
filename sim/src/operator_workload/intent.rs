//! The operator's commands, and which members each of them means.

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
    /// Those that leave, by name.
    Names,
    /// Those that leave, as `NAME=PEER_URL`.
    Pairs,
    /// Those that stay.
    Keep,
}

impl Naming {
    /// Whether the member on this machine must leave.
    pub(super) fn retires(self, machines: &[(String, usize)], machine: usize) -> bool {
        machines.iter().any(|(_, at)| *at == machine) != (self == Self::Keep)
    }
}

/// What a task is meant to do.
#[derive(Debug)]
pub(crate) enum Intent {
    /// It removes and promotes no member.
    Nothing,
    /// It replaces the former member of this machine.
    Rejoin(usize),
    Command(Command),
}
