//! A `ClusterTop` call's requests to the other members. The call holds it, and the host fills it in.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorra_core::identity::MemberId;

/// One request to all peers, and their responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    /// An encoded `TopRequest`.
    pub(crate) request: Vec<u8>,
    /// Identifies the responses. None until the request is sent.
    pub(crate) number: Option<u64>,
    pub(crate) awaited: BTreeSet<MemberId>,
    /// Encoded `TopResponse`s.
    pub(crate) responses: BTreeMap<MemberId, Vec<u8>>,
}

/// The surveys whose calls are still running. Each holds a permit of `top`, which limits their number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Surveys(RefCell<Vec<Rc<RefCell<Survey>>>>);

impl Surveys {
    pub(crate) fn begin(&self, request: Vec<u8>) -> Rc<RefCell<Survey>> {
        let survey = Rc::new(RefCell::new(Survey { request, ..Survey::default() }));
        self.0.borrow_mut().push(Rc::clone(&survey));
        survey
    }

    pub(crate) fn for_each(&self, mut visit: impl FnMut(&mut Survey)) {
        let mut all = self.0.borrow_mut();
        all.retain(|survey| Rc::strong_count(survey) > 1);
        all.iter().for_each(|survey| visit(&mut survey.borrow_mut()));
    }
}
