//! Runs futures side by side within one task, so that no runtime is needed.
//!
//! The futures are boxed at once. An `async fn` would hold each argument twice, and nested ones would
//! outgrow the stack.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use quorra_core::time::Duration;

use super::Environment;

/// The result of the one that ends first. `first` is preferred.
pub(super) fn race<T>(
    first: impl Future<Output = T>,
    second: impl Future<Output = T>,
) -> impl Future<Output = T> {
    let (mut first, mut second) = (Box::pin(first), Box::pin(second));
    poll_fn(move |context| match first.as_mut().poll(context) {
        Poll::Pending => second.as_mut().poll(context),
        ready => ready,
    })
}

/// The future's result, or None if it takes longer than `limit`. With a limit of zero, it is polled once.
pub(super) fn within<T>(
    env: &impl Environment,
    limit: Duration,
    future: impl Future<Output = T>,
) -> impl Future<Output = Option<T>> {
    let future = Box::pin(future);
    let timer = async move {
        if !limit.is_zero() {
            env.sleep(limit).await;
        }
        None
    };
    race(async { Some(future.await) }, timer)
}

/// Both results, or the first error.
pub(super) fn both<A, B, E>(
    first: impl Future<Output = Result<A, E>>,
    second: impl Future<Output = Result<B, E>>,
) -> impl Future<Output = Result<(A, B), E>> {
    let (mut first, mut second) = (Box::pin(first), Box::pin(second));
    let (mut a, mut b) = (None, None);
    poll_fn(move |context| {
        if a.is_none()
            && let Poll::Ready(result) = first.as_mut().poll(context)
        {
            a = Some(result?);
        }
        if b.is_none()
            && let Poll::Ready(result) = second.as_mut().poll(context)
        {
            b = Some(result?);
        }
        match a.take_if(|_| b.is_some()) {
            Some(a) => b.take().map_or(Poll::Pending, |b| Poll::Ready(Ok((a, b)))),
            None => Poll::Pending,
        }
    })
}

/// How many futures [`all`] runs at once.
pub(super) const AT_ONCE: usize = 64;

/// All results in order, or the first error.
pub(super) async fn all<T, E, F: Future<Output = Result<T, E>>>(
    futures: impl IntoIterator<Item = F>,
) -> Result<Vec<T>, E> {
    let mut waiting = futures.into_iter().enumerate();
    let (mut running, mut results) = (Vec::<(usize, Pin<Box<F>>)>::new(), Vec::new());
    loop {
        let more = waiting.by_ref().take(AT_ONCE - running.len());
        running.extend(more.map(|(index, future)| (index, Box::pin(future))));
        let Some((index, result)) = next(&mut running).await else { break };
        results.push((index, result?));
    }
    results.sort_by_key(|(index, _)| *index);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}

/// Removes the next future that ends, and returns its result. None if there are none.
pub(super) async fn next<F: Future>(
    running: &mut Vec<(usize, Pin<Box<F>>)>,
) -> Option<(usize, F::Output)> {
    poll_fn(|context| {
        for at in 0..running.len() {
            if let Poll::Ready(result) = running[at].1.as_mut().poll(context) {
                return Poll::Ready(Some((running.remove(at).0, result)));
            }
        }
        if running.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    })
    .await
}
