// During an upgrade a balancer may ask a member of another version for this page's files, and get 404.
// The page then loads itself anew, once. This file alone has the same address in every version.

{
  let failed = false;
  addEventListener('error', (event) => (failed ||= event.target instanceof Element), true);
  addEventListener('load', () => {
    const again = failed && !sessionStorage.reloaded;
    sessionStorage.reloaded = again ? 'yes' : '';
    if (again) location.reload();
    else if (failed) document.querySelector('main').append('Part of the dashboard did not load. If a rolling upgrade is in progress, try again when it is finished.');
  });
}
