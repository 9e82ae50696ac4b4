//! What a member with `--force-new-cluster` finds at its cluster's peer URLs. [`ForcedStart`] and the takeover
//! of etcd's data both decide from this.
//!
//! The member's stored list may be out of date, and its data may have moved to another host. So the survey also
//! follows the lists that the peers report, and recognizes this process by its address, not by its member ID.
//!
//! [`ForcedStart`]: super::ForcedStart

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::identity::MemberId;
use quorra_core::raft::Index;
use quorra_core::store::membership::Member;
use serde_json::{Value, json};

use super::peers::{has_published, member};
use super::{Answer, HttpAnswer, Running};

/// How many URLs are contacted besides the stored ones. In the server, each request needs a thread.
const NEW_URLS_MAX: usize = 128;

/// What runs at a peer URL. If a member has several, the greatest result counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Found {
    /// There was no response.
    Nothing,
    /// A process without intact data of this cluster.
    Other,
    /// A member of this cluster that has paused or yielded. Its list still shows who else to contact.
    Withdrawn,
    /// A member that was forced or restored, and has taken this cluster's place.
    Successor,
    /// A member with intact data of this cluster.
    Intact,
    /// Like `Intact`, but that member is also starting with `--force-new-cluster`.
    Forcing,
    /// The process that has sent the request.
    ThisProcess,
}

/// The responses at a cluster's peer URLs. Call [`Self::record`] for each of [`Self::uncontacted`], until there
/// are none.
#[derive(Clone, Debug)]
pub struct PeerSurvey {
    own: MemberId,
    advertised: Vec<String>,
    stored: Vec<Member>,
    /// `stored`, plus the URLs of [`Self::with_both_schemes`].
    sought: Vec<Member>,
    /// The highest index that is known to be committed.
    committed: u64,
    /// The peers' lists, except those that are known to be out of date. etcd and versions before 0.3.0 do not
    /// report their applied index, so their lists always stay.
    reported: Vec<Running>,
    /// The members that are listed by successors, and by peers that also have the flag. These lists count in no
    /// quorum.
    also_listed: Vec<Member>,
    found: BTreeMap<String, Found>,
    /// Why each of these URLs has given no response that can be used.
    errors: BTreeMap<String, String>,
}

/// The voters of one member list.
struct Votes {
    all: usize,
    /// Those that run with intact data, without this process.
    intact: usize,
    /// 1 if this process would be one of the voters after an ordinary start, otherwise 0.
    own: usize,
}

impl PeerSurvey {
    /// `stored` is the member list in the data of `own`, and `advertised` is `--initial-advertise-peer-urls`.
    #[must_use]
    pub fn new(own: MemberId, stored: Vec<Member>, advertised: Vec<String>) -> Self {
        let (sought, (reported, also_listed, found, errors)) = (stored.clone(), Default::default());
        Self { own, advertised, stored, sought, committed: 0, reported, also_listed, found, errors }
    }

    /// If the known URLs mix `http` and `https`, the cluster may have switched peer TLS on or off since. Each
    /// stored address is then contacted with the other scheme too. A member that responds there counts only in a
    /// list that has this URL, because otherwise its peers do not reach it.
    ///
    /// `forced_at` has the URLs at which a copy was forced. They are contacted only if a list has them.
    pub(super) fn with_both_schemes(mut self, forced_at: &[String]) -> Self {
        let urls = self.stored.iter().flat_map(|it| &it.peer_urls);
        let urls = urls.chain(&self.advertised).chain(forced_at);
        let has = |scheme| urls.clone().any(|it| it.starts_with(scheme));
        if has("http://") && has("https://") {
            for Member { peer_urls, .. } in &mut self.sought {
                let others = peer_urls.iter().filter_map(|it| with_other_scheme(it));
                let others = others.filter(|it| !forced_at.contains(it) && !peer_urls.contains(it));
                peer_urls.extend(Vec::from_iter(others));
            }
        }
        self
    }

    /// The stored list has every change up to this index.
    pub(super) fn with_committed(self, index: Index) -> Self {
        Self { committed: index.0, ..self }
    }

    /// The response to `GET /members` while this member decides. Each of `headers` ends with CRLF. The body has
    /// the stored list, from which a peer that also has the flag learns of an update of its own URL.
    #[must_use]
    pub fn response(&self, headers: &str) -> String {
        let members = self.stored.iter().map(|it| json!({"id": it.id.0, "peerURLs": it.peer_urls}));
        let body = json!({"members": Vec::from_iter(members)}).to_string();
        format!(
            "HTTP/1.1 503 Service Unavailable\r\n{headers}Content-Length: {}\r\n\
             Connection: close\r\n\r\n{body}",
            body.len()
        )
    }

    /// The URLs to contact next, if there are any.
    #[must_use]
    pub fn uncontacted(&self) -> Option<Vec<String>> {
        let limit = self.sought.iter().map(|it| it.peer_urls.len()).sum::<usize>() + NEW_URLS_MAX;
        let urls = BTreeSet::from_iter(self.members().flat_map(|it| &it.peer_urls));
        let urls = urls.into_iter().filter(|it| !self.found.contains_key(*it));
        let urls = Vec::from_iter(urls.take(limit.saturating_sub(self.found.len())).cloned());
        (!urls.is_empty()).then_some(urls)
    }

    /// Records the result of `GET /members` at this URL, and what the caller has recognized in it.
    pub fn record(&mut self, url: String, found: Found, result: &Result<HttpAnswer, String>) {
        self.found.insert(url.clone(), found);
        match (found, Answer::read(result), result) {
            // A proxy may respond for a member, and a TLS port rejects plain HTTP with a response too.
            (Found::Nothing | Found::Other, Answer::Unknown(reason), _) => {
                self.errors.insert(url, reason);
            }
            (Found::Intact | Found::Withdrawn, Answer::Member(list), _) => {
                self.committed = self.committed.max(list.applied.unwrap_or(0));
                self.reported.push(list);
                self.reported.retain(|it| it.applied.is_none_or(|index| index == self.committed));
            }
            (Found::Successor, Answer::Member(list), _) => self.also_listed.extend(list.members),
            // Versions before 0.5.0 send no body.
            (Found::Forcing, _, Ok(answer)) => {
                let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                let members = body["members"].as_array().into_iter().flatten();
                self.also_listed.extend(members.filter_map(member));
            }
            _ => {}
        }
    }

    /// Sets what was recognized at this URL, and reads no member list.
    pub fn record_without_list(&mut self, url: String, found: Found) {
        self.found.insert(url, found);
    }

    /// Whether this process runs at its stored peer URL, or at any URL that its former peers connect to. If not,
    /// they never reach it, and it is forced as a copy.
    #[must_use]
    pub fn is_at_listed_url(&self) -> bool {
        self.is_listed(&self.stored)
    }

    /// Like [`Self::is_at_listed_url`], but a stored URL may differ in its scheme. If not, this process may always
    /// be forced.
    #[must_use]
    pub fn is_at_listed_address(&self) -> bool {
        self.is_listed(&self.sought)
    }

    fn is_listed(&self, stored: &[Member]) -> bool {
        // Peers connect by their own lists. The stored one stands in only if none is known.
        let stored = stored.iter().filter(|it| it.id == self.own || self.reported.is_empty());
        stored.chain(self.listed_by_others()).any(|it| self.is_at_url_of(it))
    }

    /// The warning for a copy that is forced while its original cluster runs.
    #[must_use]
    pub fn copy_warning(&self) -> Option<String> {
        let urls = self.urls(&[Found::Successor, Found::Intact, Found::Forcing])?;
        Some(format!(
            "this member is at a peer URL that its cluster does not list, so it becomes a separate \
             cluster. Never give this URL to a member of the original one, which still runs at {urls}"
        ))
    }

    /// Whether most of the other voters run with intact data.
    #[must_use]
    pub fn has_running_majority(&self) -> bool {
        self.votes().any(|it| 2 * it.intact > it.all - it.own)
    }

    /// Whether a peer that has not paused or yielded has applied the removal of this member.
    pub(super) fn has_removed_member(&self) -> bool {
        // A member publishes its client URLs after its addition was committed. A list that is not behind
        // `committed` has then not merely missed that addition.
        let has_joined = self.stored.iter().any(|it| it.id == self.own && has_published(it));
        let mut lists = self.reported.iter().filter(|it| it.applied.is_some() && !it.is_withdrawn);
        has_joined && lists.any(|list| list.members.iter().all(|it| it.id != self.own))
    }

    /// Whether there is a quorum after an ordinary start. `can_vote` says that this member's data is intact.
    pub(super) fn has_quorum(&self, can_vote: bool) -> bool {
        self.votes().any(|it| 2 * (it.intact + it.own * usize::from(can_vote)) > it.all)
    }

    /// The URLs with one of these results, separated by commas, if there are any.
    #[must_use]
    pub fn urls(&self, wanted: &[Found]) -> Option<String> {
        let urls = self.found.iter().filter(|(_, found)| wanted.contains(found));
        let urls = Vec::from_iter(urls.map(|(url, _)| url.as_str()));
        (!urls.is_empty()).then(|| urls.join(", "))
    }

    /// A warning for each member that a forced start removes although it has not responded.
    #[must_use]
    pub fn unreachable_warnings(&self) -> Vec<String> {
        Vec::from_iter(self.unreachable().into_iter().map(|urls| {
            let errors = BTreeSet::from_iter(urls.iter().filter_map(|it| self.errors.get(it)));
            let reason = match Vec::from_iter(errors.into_iter().map(String::as_str))[..] {
                [] => "there are too many members".to_owned(),
                ref errors => errors.join("; "),
            };
            format!(
                "--force-new-cluster removes the member at {}, which cannot be checked ({reason}). If it \
                 is running, stop it",
                urls.join(", ")
            )
        }))
    }

    /// The peer URLs of each other member that has responded at none of them.
    pub(super) fn unreachable(&self) -> BTreeSet<&[String]> {
        let here = self.members().filter(|it| self.is_at_url_of(it));
        let here = BTreeSet::from_iter(here.map(|it| it.id));
        let others = self.members().filter(|it| !here.contains(&it.id));
        let is_silent = |url| {
            self.errors.contains_key(url)
                || self.found.get(url).is_none_or(|it| *it == Found::Nothing)
        };
        let silent = others.filter(|it| it.peer_urls.iter().all(is_silent));
        let silent = BTreeSet::from_iter(silent.map(|it| it.peer_urls.as_slice()));
        // One list may have more URLs of a member than another.
        let is_part = |urls: &[String]| {
            silent
                .iter()
                .any(|all| all.len() > urls.len() && urls.iter().all(|it| all.contains(it)))
        };
        silent.iter().copied().filter(|urls| !is_part(urls)).collect()
    }

    /// The entries of all lists.
    fn members(&self) -> impl Iterator<Item = &Member> {
        self.sought.iter().chain(self.listed_by_others())
    }

    fn listed_by_others(&self) -> impl Iterator<Item = &Member> {
        self.reported.iter().flat_map(|it| &it.members).chain(&self.also_listed)
    }

    fn found_at(&self, member: &Member) -> Found {
        let results = member.peer_urls.iter().filter_map(|it| self.found.get(it));
        results.copied().max().unwrap_or(Found::Nothing)
    }

    fn is_at_url_of(&self, member: &Member) -> bool {
        // Not every network lets a host reach its own public address.
        let is_unreachable_own =
            |url| self.advertised.contains(url) && self.found.get(url) == Some(&Found::Nothing);
        match self.found_at(member) {
            Found::Nothing | Found::Other => member.peer_urls.iter().any(is_unreachable_own),
            found => found == Found::ThisProcess,
        }
    }

    /// Counts in the stored list and in each reported one.
    fn votes(&self) -> impl Iterator<Item = Votes> {
        self.reported.iter().map(|it| &it.members).chain([&self.stored]).map(|members| {
            let voters = members.iter().filter(|it| !it.is_learner);
            let is_intact =
                |it: &&Member| matches!(self.found_at(it), Found::Intact | Found::Forcing);
            Votes {
                all: voters.clone().count(),
                intact: voters.clone().filter(is_intact).count(),
                own: voters.filter(|it| it.id == self.own && self.is_at_url_of(it)).count(),
            }
        })
    }
}

/// The same address with `https` in place of `http`, or the reverse.
fn with_other_scheme(url: &str) -> Option<String> {
    match url.split_once("://")? {
        ("http", address) => Some(format!("https://{address}")),
        ("https", address) => Some(format!("http://{address}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::Found::{Forcing, Intact, Nothing, Other, Successor, ThisProcess};
    use super::*;
    use crate::procedures::{APPLIED, CLUSTER};

    /// A member with the ID `name`, in lower case, and these peer URLs. It is a learner if `name` is in upper
    /// case.
    fn member(name: char, urls: &str) -> Member {
        Member {
            id: MemberId(name.to_ascii_lowercase().into()),
            name: name.into(),
            peer_urls: urls.chars().map(String::from).collect(),
            client_urls: Vec::new(),
            is_learner: name.is_uppercase(),
        }
    }

    /// Members whose only peer URL is their ID.
    fn members(names: &str) -> Vec<Member> {
        names.chars().map(|it| member(it, &it.to_lowercase().to_string())).collect()
    }

    type Response = (char, Found, Option<HttpAnswer>);

    fn peer(url: char, members: Vec<Member>, applied: Option<u64>) -> Response {
        let listed = |it: Member| json!({"id": it.id.0, "peerURLs": it.peer_urls, "isLearner": it.is_learner});
        let body = Value::from_iter(members.into_iter().map(listed)).to_string().into();
        let mut headers = vec![(CLUSTER.into(), "1".into())];
        headers.extend(applied.map(|it| (APPLIED.into(), it.to_string())));
        (url, Intact, Some(HttpAnswer { status: 200, headers, body }))
    }

    /// The completed survey of member `a`. Nothing responds at the URLs that `responses` lacks. Its log is
    /// committed up to index 3.
    fn survey(stored: Vec<Member>, advertised: char, responses: &[Response]) -> PeerSurvey {
        let mut survey = PeerSurvey::new(MemberId('a'.into()), stored, vec![advertised.into()])
            .with_committed(Index(3));
        while let Some(urls) = survey.uncontacted() {
            for url in urls {
                let response = responses.iter().find(|it| it.0.to_string() == url).cloned();
                let (_, found, answer) = response.unwrap_or((' ', Nothing, None));
                survey.record(url, found, &answer.ok_or_else(String::new));
            }
        }
        survey
    }

    #[test]
    fn only_voters_with_intact_data_count_toward_the_majority() {
        let running = |url| peer(url, members("abcD"), None);
        let has_majority = |second| {
            survey(members("abcD"), 'a', &[running('b'), second, running('d')])
                .has_running_majority()
        };
        assert!(has_majority(running('c')));
        assert!(!has_majority(('c', Other, None)));
        assert!(!has_majority(('c', Nothing, None)));
        assert!(!survey(members("a"), 'a', &[]).has_running_majority());
    }

    #[test]
    fn a_majority_is_found_through_the_lists_of_several_peers() {
        let newest = |url| peer(url, members("adef"), Some(9));
        let responses = [peer('b', members("abcd"), Some(5)), newest('d'), newest('e')];
        assert!(survey(members("abc"), 'a', &responses).has_running_majority());
        assert!(!survey(members("abc"), 'a', &responses[..2]).has_running_majority());
    }

    #[test]
    fn a_list_does_not_count_if_it_is_known_to_be_behind_another() {
        let has_majority = |applied| {
            let responses =
                [peer('b', members("abc"), applied), peer('c', members("abcde"), Some(9))];
            survey(members("abcde"), 'a', &responses).has_running_majority()
        };
        assert!(!has_majority(Some(5)));
        assert!(has_majority(None));

        let has_quorum = |applied| {
            survey(members("abcde"), 'a', &[peer('b', members("abc"), Some(applied))])
                .has_quorum(true)
        };
        assert!(!has_quorum(2), "it is behind the stored list");
        assert!(has_quorum(4));
    }

    #[test]
    fn only_a_list_that_is_not_behind_shows_a_removal() {
        let is_removed = |names, applied| {
            let mut stored = members("abc");
            stored[0].client_urls.push("published".into());
            survey(stored, 'a', &[peer('b', members(names), applied)]).has_removed_member()
        };
        let joining = survey(members("abc"), 'a', &[peer('b', members("bc"), Some(4))]);
        assert!(!joining.has_removed_member());
        assert!(is_removed("bc", Some(4)));
        assert!(
            !is_removed("abc", Some(4)) && !is_removed("bc", Some(2)) && !is_removed("bc", None)
        );
    }

    #[test]
    fn this_process_is_recognized_at_any_listed_url() {
        let moved = || peer('b', vec![member('a', "x"), member('b', "b"), member('C', "c")], None);
        let is_listed = |advertised, responses: &[Response]| {
            survey(members("abC"), advertised, responses).is_at_listed_url()
        };
        for url in ['a', 'c', 'x'] {
            assert!(is_listed('z', &[moved(), (url, ThisProcess, None)]), "{url}");
            assert!(is_listed(url, &[moved()]), "{url} cannot be reached from its own host");
            assert!(!is_listed(url, &[moved(), (url, Other, None)]), "{url}");
        }
        assert!(!is_listed('z', &[moved()]));
    }

    #[test]
    fn the_url_of_another_member_counts_until_a_peer_stops_listing_it() {
        let is_listed = |response| survey(members("abc"), 'c', &[response]).is_at_listed_url();
        assert!(is_listed(('b', Nothing, None)));
        assert!(is_listed(peer('b', members("abc"), Some(9))));
        assert!(!is_listed(peer('b', members("abd"), Some(9))));
    }

    #[test]
    fn the_list_of_a_successor_gives_urls_but_no_votes() {
        let (_, _, list) = peer('b', members("xy"), Some(9));
        let responses = [('b', Successor, list), ('x', Intact, None), ('y', Intact, None)];
        assert!(!survey(members("abc"), 'a', &responses).has_running_majority());
        assert!(survey(members("abc"), 'x', &responses[..1]).is_at_listed_url());
    }

    #[test]
    fn a_peer_that_also_has_the_flag_reports_an_updated_url() {
        let stored = vec![member('a', "x"), member('b', "b")];
        let response = PeerSurvey::new(MemberId('b'.into()), stored, Vec::new()).response("");
        let forcing = ('b', Forcing, HttpAnswer::parse(response.as_bytes()));
        assert!(survey(members("ab"), 'x', &[forcing]).is_at_listed_url());
        assert!(!survey(members("ab"), 'x', &[('b', Forcing, None)]).is_at_listed_url());
    }

    #[test]
    fn a_copy_with_its_originals_flags_is_not_listed_although_one_url_is_dead() {
        let stored = || vec![member('a', "ax"), member('b', "by"), member('c', "c")];
        let copy = survey(stored(), 'x', &[peer('a', stored(), None), peer('b', stored(), None)]);
        assert!(!copy.is_at_listed_url());
        assert!(copy.copy_warning().is_some_and(|it| it.ends_with("runs at a, b")));
        assert_eq!(Vec::from_iter(copy.unreachable()), [["c"]]);
        assert!(survey(stored(), 'x', &[('a', Other, None)]).is_at_listed_url());
    }

    #[test]
    fn a_peer_with_another_scheme_counts_only_if_it_is_listed_with_that_scheme() {
        let members = |schemes: [&str; 3]| {
            Vec::from_iter("abc".chars().zip(schemes).map(|(name, scheme)| Member {
                peer_urls: vec![format!("{scheme}://{name}")],
                ..member(name, "")
            }))
        };
        // All three run with https.
        let survey = |stored, reported| {
            let mut survey =
                PeerSurvey::new(MemberId('a'.into()), members(stored), vec!["https://a".into()])
                    .with_both_schemes(&[]);
            for url in survey.uncontacted().expect("there are members") {
                let (found, answer) = match url.as_str() {
                    "https://a" => (ThisProcess, None),
                    "https://b" | "https://c" => (Intact, peer(' ', members(reported), Some(9)).2),
                    _ => (Nothing, None),
                };
                survey.record(url, found, &answer.ok_or_else(String::new));
            }
            assert!(survey.is_at_listed_address());
            (survey.is_at_listed_url(), survey.has_running_majority())
        };
        assert_eq!(survey(["http"; 3], ["http"; 3]), (false, false));
        assert_eq!(survey(["http"; 3], ["https"; 3]), (true, true));
        assert_eq!(survey(["https", "http", "http"], ["https"; 3]), (true, true));
    }

    #[test]
    fn a_member_that_only_rejects_the_request_is_reported_with_each_reason() {
        let stored = vec![member('a', "a"), member('b', "bs")];
        let mut survey = PeerSurvey::new(MemberId('a'.into()), stored, vec!["a".into()]);
        let rejection = HttpAnswer { status: 400, headers: Vec::new(), body: "use TLS".into() };
        survey.record("a".into(), ThisProcess, &Err(String::new()));
        survey.record("b".into(), Other, &Ok(rejection));
        survey.record("s".into(), Nothing, &Err("unknown CA".into()));
        let [warning] = &survey.unreachable_warnings()[..] else { panic!("there is one peer") };
        assert!(warning.contains("(no member list, HTTP status 400; unknown CA)"), "{warning}");
    }

    #[test]
    fn a_silent_member_is_reported_once() {
        let stored = vec![member('a', "a"), member('b', "b"), member('c', "cz")];
        let survey = survey(stored, 'a', &[peer('b', members("abc"), None)]);
        assert_eq!(Vec::from_iter(survey.unreachable()), [["c", "z"]]);
    }

    #[test]
    fn this_process_adds_its_vote_only_at_its_own_url() {
        let at = |url| survey(members("abcd"), url, &[('c', Intact, None), ('d', Intact, None)]);
        assert!(at('a').has_running_majority() && at('a').has_quorum(true));
        assert!(!at('a').has_quorum(false));
        assert!(!at('b').has_running_majority() && !at('b').has_quorum(true));
    }

    #[test]
    fn the_number_of_contacted_urls_is_limited() {
        let many = Vec::from_iter(('\u{4e00}'..).take(500).map(|it| member(it, &it.to_string())));
        let survey = survey(members("ab"), 'a', &[peer('b', many, None)]);
        assert_eq!(survey.found.len(), 2 + NEW_URLS_MAX);
    }
}
