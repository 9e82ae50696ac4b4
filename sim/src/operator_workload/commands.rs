//! Runs the operator's `quorractl` commands, each as its own simulated process. Checks that commands and
//! rejoining members remove or promote only the intended members, and that a reported success is true.

use std::collections::BTreeSet;

use prost::Message;
use quorra_core::identity::MemberId;
use quorra_net::proto::{MemberPromoteRequest, MemberRemoveRequest};

use super::intent::{Command, Intent, Naming};
use super::link::Request;
use super::{CONSOLE, MILLISECOND, OperatorWorld, Report, procedures};
use crate::check::{Rule, Verdict};
use crate::fleet::machine::client_url;
use crate::http::talk::PREFIX_BYTES;
use crate::story::Kind;
use crate::tasks::Node;

pub(crate) struct Run {
    pub(super) command: Command,
    node: Node,
    /// The members that the command must remove.
    leaving: Vec<MemberId>,
    /// The members that had been removed when it began.
    removed_before: BTreeSet<MemberId>,
    /// The command's result. `None` while the command runs.
    pub(crate) result: Option<Result<(), String>>,
}

impl OperatorWorld {
    /// Starts a command, and returns its number.
    pub(crate) fn start_command(&mut self, command: Command) -> usize {
        let is_taken = |name: &str| self.ledger.current_members().any(|(_, it)| it.name == name);
        let leaving = self.ledger.current_members().filter(|(_, member)| match &command {
            Command::Replace { name, to, gives_url: true } => {
                member.name == *name && member.machine != *to
            }
            // A member that has not started has no name yet. The name given for its machine refers to it only
            // if no current member, such as the one it replaces, has that name.
            Command::Retire(Naming::Names, machines) if member.name.is_empty() => {
                machines.iter().any(|(name, at)| *at == member.machine && !is_taken(name))
            }
            Command::Retire(naming, machines) => naming.retires(machines, member.machine),
            _ => false,
        });
        self.runs.push(Run {
            leaving: leaving.map(|(id, _)| id).collect(),
            removed_before: self.ledger.removed().clone(),
            command,
            node: self.scheduler.node(),
            result: None,
        });
        self.spawn_command(self.runs.len() - 1);
        self.runs.len() - 1
    }

    /// Starts a command as a careless operator does: perhaps twice at once, perhaps to be interrupted.
    pub(super) fn start_carelessly(&mut self, command: &Command) -> usize {
        if self.fleet.chance.per_mille(250) {
            self.start_command(command.clone());
        }
        let run = self.start_command(command.clone());
        for _ in 0..self.fleet.chance.pick(&[0, 0, 1, 3]) {
            let within = self.fleet.chance.pick(&[100, 500, 3_000]) * MILLISECOND;
            let time = self.fleet.now + self.fleet.chance.between(0, within);
            self.fleet.set_timer(time, run, 0);
        }
        run
    }

    fn spawn_command(&mut self, run: usize) {
        let mut machines = self.member_machines();
        self.fleet.chance.shuffle(&mut machines);
        if self.fleet.troubled && self.fleet.chance.per_mille(200) {
            machines.truncate(1);
        }
        let command = self.runs[run].command.clone();
        self.note(Kind::Phase, format!("command {run} starts at {machines:?}: {command:?}"));
        let endpoints: Vec<String> = machines.into_iter().map(client_url).collect();
        let link = self.mailbox.link(CONSOLE, Intent::Command(command.clone()));
        self.runs[run].node.spawn(move || async move {
            let result = procedures::run(&link, endpoints, &command).await;
            link.report(Report::Exited(run, result));
        });
    }

    /// Kills a command at its current await point. During the fault phase, the command is then usually
    /// restarted.
    pub(super) fn interrupt(&mut self, run: usize) {
        if self.runs[run].result.is_some() {
            return;
        }
        self.fleet.trace.count("commands interrupted");
        self.note(Kind::Phase, format!("command {run} is killed"));
        self.runs[run].node.restart();
        if self.fleet.troubled && self.fleet.chance.per_mille(700) {
            self.spawn_command(run);
        } else {
            self.runs[run].result = Some(Err("killed".into()));
        }
    }

    /// Relaxes what running commands must do, given the member list on machine `at`. After a split brain
    /// (`has_split`), a command may reach any of the diverged clusters, so it is only required to remove the
    /// members on which all of them agree.
    pub(super) fn limit_commands_to(&mut self, at: usize) {
        let replica = self.fleet.machines[at].replica();
        let Some(replica) =
            replica.filter(|it| self.ledger.has_split && (it.has_joined() || it.knows_members()))
        else {
            return;
        };
        let listed = &replica.membership().members;
        for run in self.runs.iter_mut().filter(|run| run.result.is_none()) {
            let is_disputed = |id: &mut MemberId| {
                !self.ledger.is_removed(*id)
                    && listed.get(id).map(|it| &it.name)
                        != self.ledger.member(*id).map(|it| &it.name)
            };
            run.leaving.extract_if(.., is_disputed).for_each(|_| Rule::WholeJob.excuse());
            run.removed_before.retain(|id| !listed.contains_key(id));
        }
    }

    pub(super) fn on_exit(&mut self, run: usize, result: Result<(), String>) -> Verdict {
        self.note(Kind::Phase, format!("command {run} exits: {result:?}"));
        let has_succeeded = result.is_ok();
        self.fleet.trace.count(if has_succeeded {
            "commands completed"
        } else {
            "commands failed"
        });
        self.runs[run].result = Some(result);
        if !has_succeeded {
            return Ok(());
        }
        Rule::WholeJob.judge();
        let Run { command, leaving, removed_before, .. } = &self.runs[run];
        let left = leaving.iter().find(|id| !self.ledger.is_removed(**id));
        let undone = match (left.and_then(|id| self.ledger.member(*id)), command) {
            (Some(member), _) => format!("m{} is still a member", member.machine),
            (_, Command::Replace { to, gives_url: true, .. })
                if !self.ledger.has_had_voter(*to, removed_before) =>
            {
                format!("m{to} does not vote")
            }
            (_, Command::Typo(name)) => format!("no member is named {name}"),
            _ => return Ok(()),
        };
        Err(Rule::WholeJob.broken(&format!("command {run} reports success, but {undone}")))
    }

    /// Checks that a request removes or promotes only an intended member. A wrong request breaks the rule
    /// even if the cluster would refuse it.
    pub(super) fn check_request(&mut self, request: &Request) -> Verdict {
        let message = request.call.body.get(PREFIX_BYTES..).unwrap_or_default();
        let (id, removes) = match request.call.target.as_str() {
            "/etcdserverpb.Cluster/MemberRemove" => {
                (MemberRemoveRequest::decode(message).map(|it| it.id), true)
            }
            "/etcdserverpb.Cluster/MemberPromote" => {
                (MemberPromoteRequest::decode(message).map(|it| it.id), false)
            }
            _ => return Ok(()),
        };
        let (intent, verb) = (&*request.intent, if removes { "remove" } else { "promote" });
        let id = id.ok().map(MemberId);
        let Some(member) = id.and_then(|id| self.ledger.member(id)) else {
            return Err(Rule::MeantMember.broken(&format!("{intent:?} wants to {verb} no member")));
        };
        let machine = member.machine;
        let is_meant = match intent {
            // A member started from a copy of a learner's disk may promote its own ID, although the member
            // list places that ID on the original learner's machine.
            Intent::Rejoin(at) => machine == *at || !removes && self.services[*at].id == id,
            Intent::Command(Command::Replace { name, to, gives_url }) => {
                machine == *to || (removes || !gives_url) && member.name == *name
            }
            Intent::Command(Command::Retire(naming, machines)) => {
                let is_named = machines.iter().any(|(name, _)| *name == member.name);
                removes
                    && (naming.retires(machines, machine) || *naming == Naming::Names && is_named)
            }
            Intent::Command(_) | Intent::Nothing => false,
        };
        let text = format!("{intent:?} wants to {verb} m{machine}");
        self.fleet.trace.record(self.fleet.now, &text.as_str());
        Rule::MeantMember.require(is_meant, || text)
    }
}
