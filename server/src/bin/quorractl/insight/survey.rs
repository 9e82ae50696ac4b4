//! Queries all members concurrently, so that an unreachable one does not delay the requests to the others.
//!
//! An *overview* is a member's response to `quorra/overview`: its own view of the cluster and its members.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::UNREACHABLE;
use super::source::{Source, list, nobody_answers, text};
use crate::endpoints::Endpoint;
use crate::failure::Failure;

/// The request timeout per member.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(2);

/// The members, and how each is reached.
pub(super) struct Survey {
    /// The overview from the endpoint that reports the fewest unreachable members.
    pub(super) overview: Value,
    /// A client for each member, in the order of `overview`.
    sources: Vec<Result<Source, String>>,
    /// Where `overview` comes from.
    pub(super) endpoint: Endpoint,
    /// The endpoints that belong to another cluster, each with its own overview.
    pub(super) foreign: Vec<(Endpoint, Value)>,
    /// Why each of the given endpoints that did not answer failed.
    pub(super) unanswered: Vec<String>,
}

impl Survey {
    /// Learns the members from the given endpoints. Fails if none of those answers.
    pub(super) fn of(source: &Source) -> Result<Self, Failure> {
        let given = source.endpoints();
        let answers = at_once(given, |endpoint| {
            source.at(vec![endpoint.clone()]).call_within(
                "quorra/overview",
                &json!({}),
                ANSWER_TIME,
            )
        });
        let answered = given.iter().zip(&answers);
        let answered: Vec<_> =
            answered.filter_map(|(at, told)| Some((at, told.as_ref().ok()?))).collect();
        // A member that has no data yet knows no members, so it is the last choice.
        let silent = |told: &Value| {
            let silent = members(told).iter().filter(|it| it["role"] == "silent");
            (members(told).is_empty(), silent.count())
        };
        let Some(&(first, overview)) = answered.iter().min_by_key(|(_, told)| silent(told)) else {
            let mut reasons = String::new();
            for failure in answers.into_iter().filter_map(Result::err) {
                if failure.code != UNREACHABLE {
                    return Err(failure);
                }
                reasons += &(reason(&failure) + "\n");
            }
            return Err(nobody_answers(&reasons));
        };
        let (foreign, answered): (Vec<_>, Vec<_>) =
            answered.iter().copied().partition(|(_, other)| are_apart(overview, other));
        let reach = |member: &Value| {
            if let Some((at, _)) =
                answered.iter().find(|(_, told)| told["answers"] == member["name"])
            {
                return Ok(source.at(vec![(*at).clone()]));
            }
            let urls = list(&member["urls"]).iter();
            let urls = urls.filter_map(|url| Endpoint::parse(text(url), "http").ok());
            // A token that was obtained over TLS must not be sent in plaintext.
            let urls: Vec<_> = urls
                .filter(|at| at.url.scheme.is_secure() || !first.url.scheme.is_secure())
                .collect();
            let tried = given.iter().position(|at| urls.iter().all(|own| own.url == at.url));
            match tried.map(|place| &answers[place]) {
                _ if urls.is_empty() => Err("it has published no usable client URL".into()),
                Some(Err(failure)) => Err(reason(failure)),
                _ => Ok(source.at(urls)),
            }
        };
        let mut overview = overview.clone();
        if members(&overview).is_empty() {
            let known = answered.iter().map(|(at, told)| {
                json!({ "id": told["member"], "name": told["answers"], "urls": [at.to_string()] })
            });
            let known = BTreeMap::from_iter(known.map(|it| (text(&it["id"]).to_owned(), it)));
            overview["members"] = known.into_values().collect();
        }
        let sources = members(&overview).iter().map(reach).collect();
        let foreign = foreign.into_iter().map(|(at, other)| (at.clone(), other.clone())).collect();
        let unanswered = answers.iter().filter_map(|it| it.as_ref().err()).map(reason).collect();
        let endpoint = first.clone();
        Ok(Self { overview, sources, endpoint, foreign, unanswered })
    }

    /// Asks the members that were learned from the given endpoints which cluster they belong to.
    pub(super) fn with_foreign_members(mut self) -> Self {
        let answers = at_once(&mut self.sources, |source| {
            let source = source.as_mut().ok()?;
            let told = source.call_within("quorra/overview", &json!({}), ANSWER_TIME).ok()?;
            Some((source.answering().1.clone(), told))
        });
        for (endpoint, told) in answers.into_iter().flatten() {
            let is_known = self.foreign.iter().any(|(known, _)| known.url == endpoint.url);
            // A follower's member list may lag, and a member without data has none.
            let leads = !members(&told).is_empty() && told["leader"] == told["answers"];
            if leads && !is_known && are_apart(&self.overview, &told) {
                self.foreign.push((endpoint, told));
            }
        }
        self
    }

    /// Each member's ID and name with the way to reach it, including the endpoints of other clusters.
    pub(super) fn into_members(self, source: &Source) -> Vec<(Value, Result<Source, String>)> {
        let foreign = self.foreign.into_iter().map(|(endpoint, overview)| {
            (
                json!({ "id": overview["member"], "name": overview["answers"] }),
                Ok(source.at(vec![endpoint])),
            )
        });
        members(&self.overview).iter().cloned().zip(self.sources).chain(foreign).collect()
    }

    /// Sends a request to every member. Returns the responses, and the name and error of each member that did
    /// not respond. Fails if none responds.
    pub(super) fn ask(
        &mut self,
        call: &str,
        asked: &Value,
        time: Duration,
    ) -> Result<Answers, Failure> {
        let members = list(&self.overview["members"]);
        let outcomes = at_once(&mut self.sources, |source| match source {
            Ok(source) => source.call_within(call, asked, time),
            Err(reason) => Err(nobody_answers(&format!("{reason}\n"))),
        });
        let (mut answers, mut failures) = (Answers::default(), Vec::new());
        for ((member, source), outcome) in members.iter().zip(&self.sources).zip(outcomes) {
            let name = text(&member["name"]).to_owned();
            match outcome {
                Ok(told) if told.get("member").is_some_and(|id| *id != member["id"]) => {
                    answers
                        .silent
                        .push((name, "its client URL leads to a different member".into()));
                }
                Ok(told) => {
                    answers.told.push((name, told));
                    answers.endpoints.extend(source.iter().map(|it| it.answering().1.clone()));
                }
                Err(failure) => {
                    answers.silent.push((name, reason(&failure)));
                    failures.push(failure);
                }
            }
        }
        if answers.told.is_empty() {
            let refusal = failures.into_iter().min_by_key(|failure| failure.code);
            return Err(refusal.unwrap_or_else(|| nobody_answers("")));
        }
        Ok(answers)
    }
}

/// Whether two overviews are of different clusters. `--force-new-cluster` and a restore with the same
/// flags keep the cluster ID, so the members are compared as well.
fn are_apart(one: &Value, other: &Value) -> bool {
    let ids = |it| BTreeSet::from_iter(members(it).iter().map(|member| text(&member["id"])));
    let own_urls = |it: &Value| {
        let own = members(it).iter().find(|member| member["id"] == it["member"]);
        own.map(|member| member["urls"].clone())
    };
    // A member that is cut off misses changes of the membership, and is still a member.
    let is_stale = |it: &Value, of| it["leader"].is_null() && ids(of).contains(text(&it["member"]));
    let clusters = one["cluster"].as_str().zip(other["cluster"].as_str());
    clusters.is_some_and(|(one, other)| one != other)
        || (one["member"] == other["member"] && own_urls(one) != own_urls(other))
        || (!ids(one).is_empty()
            && !ids(other).is_empty()
            && ids(one) != ids(other)
            && !is_stale(one, other)
            && !is_stale(other, one))
}

fn members(overview: &Value) -> &[Value] {
    list(&overview["members"])
}

/// The responses and failures, by member name.
#[derive(Default)]
pub(super) struct Answers {
    pub(super) told: Vec<(String, Value)>,
    pub(super) silent: Vec<(String, String)>,
    /// The endpoints of the members that responded.
    pub(super) endpoints: Vec<Endpoint>,
}

/// The line of a failure that says why.
pub(super) fn reason(failure: &Failure) -> String {
    let line = failure.message.lines().nth(usize::from(failure.code == UNREACHABLE));
    line.unwrap_or_default().trim_start_matches("Error: ").to_owned()
}

pub(super) fn at_once<T: Send, R: Send>(
    all: impl IntoIterator<Item = T>,
    ask: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = all.into_iter().map(|one| scope.spawn(|| ask(one))).collect();
        threads.into_iter().map(|thread| thread.join().expect("asking does not panic")).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_with_the_same_id_are_told_apart_by_their_members() {
        let overview = |member: &str, leader: Option<&str>, ids: &str| {
            let members = ids.chars().map(|id| json!({ "id": id.to_string(), "urls": ["u"] }));
            let members = Value::from_iter(members);
            json!({ "cluster": "1", "member": member, "leader": leader, "members": members })
        };
        let whole = overview("a", Some("a"), "abc");
        let (mut other_id, mut copy) = (whole.clone(), whole.clone());
        other_id["cluster"] = "2".into();
        copy["members"][0]["urls"][0] = "elsewhere".into();
        let rows = [
            (overview("b", Some("a"), "abc"), false),
            (overview("b", None, "ab"), false),
            (overview("b", Some("b"), "b"), true),
            (overview("d", None, "abcd"), true),
            (other_id, true),
            (copy, true),
        ];
        for (other, expected) in rows {
            assert_eq!([are_apart(&whole, &other), are_apart(&other, &whole)], [expected; 2]);
        }
    }
}
