//! A *survey* is a request for statistics that a client's call, such as `ClusterTop`, makes to other members.
//!
//! The call's handler owns the survey. The `Host` sends the request, and stores the responses in the survey.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorra_core::identity::MemberId;

/// The limit on concurrent surveys that each address only one peer.
const SINGLE_PEER_MAX: usize = 8;

/// One request to the peers, and their responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    /// The only peer that gets the request. None if all do.
    pub(crate) peer: Option<MemberId>,
    /// An encoded `TopRequest`, or an encoded `SeriesRequest` with a tag that tells it from a `TopRequest`.
    pub(crate) request: Vec<u8>,
    /// Identifies the responses. None until the request is sent.
    pub(crate) number: Option<u64>,
    pub(crate) awaited: BTreeSet<MemberId>,
    /// Encoded `TopResponse`s or `SeriesResponse`s.
    pub(crate) responses: BTreeMap<MemberId, Vec<u8>>,
}

/// The surveys whose calls are still running. Surveys that address all peers need no limit here, because the
/// number of concurrent `top` calls is limited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Surveys(RefCell<Vec<Rc<RefCell<Survey>>>>);

impl Surveys {
    pub(crate) fn begin(&self, request: Vec<u8>) -> Rc<RefCell<Survey>> {
        let survey = Rc::new(RefCell::new(Survey { request, ..Survey::default() }));
        self.0.borrow_mut().push(Rc::clone(&survey));
        survey
    }

    /// Begins a survey of one peer. None if too many are running.
    pub(crate) fn begin_with(
        &self,
        peer: MemberId,
        request: Vec<u8>,
    ) -> Option<Rc<RefCell<Survey>>> {
        let mut running = 0;
        self.for_each(|survey| running += usize::from(survey.peer.is_some()));
        let survey = (running < SINGLE_PEER_MAX).then(|| self.begin(request))?;
        survey.borrow_mut().peer = Some(peer);
        Some(survey)
    }

    pub(crate) fn for_each(&self, mut visit: impl FnMut(&mut Survey)) {
        let mut all = self.0.borrow_mut();
        all.retain(|survey| Rc::strong_count(survey) > 1);
        all.iter().for_each(|survey| visit(&mut survey.borrow_mut()));
    }
}
