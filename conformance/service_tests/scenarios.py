"""What the consumers and readers must see."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from harness import wait_for

from . import consumers
from .deployment import TTL_SECONDS, Site


@contextmanager
def repeating(action: Callable[[], str], threads: int) -> Iterator[list[str]]:
    """Repeats an action during the block, and collects its results. Any exception of it is raised at the end."""
    results: list[str] = []
    is_over = Event()

    def repeat() -> None:
        while not is_over.wait(0.02):
            results.append(action())

    with ThreadPoolExecutor(threads) as pool:
        futures = [pool.submit(repeat) for _ in range(threads)]
        try:
            yield results
        finally:
            is_over.set()
        for future in futures:
            future.result()


def discovery(site: Site, consumer: Callable[[Site], consumers.View]) -> str:
    first, *others = site.addresses
    # This server outlives its registration, so a proxy's own health check cannot be what drops it.
    site.spawn("web", *site.web(first))
    victim = site.register(first, with_child=False)
    view = consumer(site)
    wait_for("the first instance", lambda: view() == {first})
    for address in others:
        site.register(address)
    wait_for("all instances", lambda: view() == set(site.addresses))
    victim.kill()
    wait_for("the killed instance to be dropped", lambda: view() == set(others))
    return "found 3 instances, and dropped the killed one"


def steady_requests(site: Site) -> str:
    flags = "--check-interval=200ms", "--drain=2s"
    first, *others = site.addresses
    instances = {first: site.register(first, *flags)}
    port = consumers.start_haproxy(site)
    # It lacks two instances, and has the third on a lease that will be stale.
    site.as_root(f"--endpoints={site.urls[0]}", "snapshot", "save", "old.db")
    instances |= {address: site.register(address, *flags) for address in others}

    def await_all() -> None:
        wait_for("all records", lambda: site.run("catalog", "list", "web").split() == site.addresses)
        wait_for("all instances to serve", lambda: consumers.served(port) == set(site.addresses))

    await_all()
    with repeating(lambda: consumers.get(port), threads=4) as responses:
        for address in site.addresses:
            instances[address].terminate()
            wait_for("its removal", lambda address=address: address not in site.read("haproxy.cfg"))
            instances[address].wait(60)
            instances[address] = site.register(address, *flags)
            await_all()
        site.leader().stop(kill=True)
        await_all()
        with repeating(lambda: site.read("haproxy.cfg"), threads=1) as configurations:
            site.stop_members()
            # Both the outage and the time after it must outlast a lease.
            time.sleep(TTL_SECONDS + 1)
            site.restore("old.db")
            await_all()
            time.sleep(TTL_SECONDS + 1)
            await_all()
    assert len(set(configurations)) == 1, "the outage has changed HAProxy's configuration"
    assert all(it.poll() is None for it in instances.values()), "the outage has stopped an instance"
    return f"{len(responses)} requests, and none failed"


def atomic_apply(site: Site) -> str:
    def apply(count: int, value: str) -> int:
        for number in range(count):
            site.write(f"files-{count}/{number}", value)
        return site.apply(f"files-{count}", f"/app/{count}/")

    assert apply(150, "0") + 1 == apply(4000, "x")
    site.run("config", "export", "/app/4000/", "copy")
    site.run("config", "diff", "copy", "/app/4000/", "--prune")
    # Each key() is a request of its own, so applies happen between them.
    site.write("all.j2", "{% for n in range(150) %}{{ key('/app/150/' ~ n) }} {% endfor %}")
    site.render("all", "--template=all.j2")
    site.render("current", "--prefix=/app/150/")

    def read() -> str:
        outputs = site.read("all").split(), [it.read_text() for it in (site.home / "current").resolve().iterdir()]
        assert all(values == values[:1] * 150 for values in outputs), outputs
        return " ".join(values[0] for values in outputs)

    with repeating(read, threads=1) as seen:
        for version in range(1, 16):
            revision = apply(150, str(version))
            if version % 5 == 0:
                site.as_root("compaction", str(revision))
        wait_for("the last version", lambda: read() == "15 15")
    return f"{len(seen)} reads of {len(set(seen))} states, and none was mixed"
