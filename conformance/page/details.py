"""Steps of the tour that check what the views show in detail. Each takes the tour's visitor and a filled cluster."""

import contextlib
import urllib.error

from cluster import encoded, until


def charts(visitor, cluster):
    """Charts have axes and units, and show their values to a pointer and to the arrow keys."""
    memory = "[aria-label=Memory]"
    visitor.enter(cluster.url() + "/ui/#/health?last=5%20minutes&charts=all", "writes/s", "WAL fsync, p99")
    visitor.read("MB", "limit: ", within=f".plot:has({memory})")
    has_axes = r"/^\d.*\n0\n.*\d\d:\d\d/s.test(it.innerText)"
    visitor.wait(f"[...document.querySelectorAll('.chart')].every(it => {has_axes})")
    visitor.hover(memory)
    visitor.read("resident: ", " MB", within=f"{memory} .tip:not([hidden])")
    visitor.reach("Write latency")
    visitor.press("ArrowLeft", "ArrowLeft")
    assert visitor.run("document.activeElement.ariaValueNow") == "-2"
    visitor.judge("charts", "p99: ")


def other_member(visitor, cluster):
    """Health shows any member's charts. No client has written to the last one, so it has no write latency."""
    visitor.enter(cluster.url() + "/ui/#/health", "Metrics")
    line = "document.querySelector('[aria-label^=\"Write latency\"] .first-line')?.getAttribute('d')"
    visitor.wait(line)
    visitor.reach("Member")
    visitor.press("End")
    visitor.wait(f"{line} === ''")
    visitor.judge("other-member", "Write latency, p99no data", brief=True)
    visitor.turn_to("Cluster")
    visitor.read("no data", within=".members")
    assert not visitor.run(r"/\b0\.0 ms/.test(document.body.innerText)")


def client_limits(visitor, cluster):
    cluster.ask("quorra/limit/set", {"identity": "batch", "requests": 200, "bytes": 5_000_000})
    visitor.enter(cluster.url() + "/ui/#/health")
    visitor.judge("limits", "batch", "200 requests/s, 5.0 MB/s")
    cluster.ask("quorra/limit/delete", {"identity": "batch"})


def time_zones(visitor, cluster):
    visitor.open()
    visitor.call("Emulation.setTimezoneOverride", timezoneId="Asia/Kolkata")
    for view, table in (("keys?prefix=/app/", "keys"), ("key?key=/app/config", "versions"),
                        ("watch?prefix=/app/&from=1", "events"), ("health", "happened")):
        visitor.go(f"{cluster.url()}/ui/#/{view}")
        visitor.read("UTC+05:30", within=f".{table}")
        visitor.judge(f"zone-{table}", brief=not visitor.given.pictures)


def member_details(visitor, cluster):
    """The cluster view has each member's ID, version, URLs, and memory against its limit."""
    visitor.enter(cluster.url(), "Healthy")
    for member in cluster.overview()["members"]:
        urls = cluster.url(member["name"]), cluster.peers[member["name"]]
        visitor.read(member["id"], member["version"], *urls, within=".members")
    visitor.wait(r"document.querySelector('.members').innerText.match(/% of [\d.]+ [MG]B/g)?.length === 3")


def columns(visitor, cluster):
    """A column that would be the same on every row is left out."""
    for view, text, heads in (
        ("keys?prefix=/many/", "only in v3", "Name Size Revision Modified"),
        ("keys?prefix=/app/", "v2 only", "Name API Size Revision Modified"),
        ("key?key=/app/config", "1500", "Revision Time Size"),
        ("watch?prefix=/app/&from=1", "/app/motd", "Time Key Change Revision"),
    ):
        visitor.enter(f"{cluster.url()}/ui/#/{view}", text)
        shown = visitor.run("document.querySelector('thead').innerText").split()
        assert shown == heads.split(), f"{view}: {shown}"


def lease_filter(visitor, cluster):
    """The filter finds leases by ID and by key, also beyond the first page."""
    for number in range(1, 251):
        cluster.ask("lease/grant", {"TTL": 3600, "ID": 0xABC000 + number})
    cluster.put("/services/web/2", "10.0.0.8:8080", lease=0xABC0FA)
    visitor.enter(cluster.url() + "/ui/#/leases", "1 to 200 of 251 leases")
    for text, found, shown in (("00ABC00", 15, "abc00f"), ("nothing", 0, ""), ("web/2", 1, "/services/web/2")):
        visitor.press("Escape", "/")
        visitor.type(text)
        visitor.read(f"Showing {found} of 251 leases.", shown)
        assert visitor.run("document.querySelectorAll('.leases tbody tr').length") == found
    visitor.judge("lease-filter", "0000000000abc0fa")
    visitor.enter(cluster.url() + "/ui/#/key?key=/services/web/2", "10.0.0.8")
    visitor.choose("0000000000abc0fa")
    visitor.read("Showing 1 of 251 leases.")


def long_revisions(visitor, cluster):
    """Each restore adds a billion to the revision. Such a number stays on one line, inside its column."""
    for view, cell in (("keys?prefix=/app/", "td.revision"), ("watch?prefix=/app/&from=1", ".events td.number")):
        visitor.enter(f"{cluster.url()}/ui/#/{view}", "motd")
        assert visitor.run(f"""(cell => {{
            cell.textContent = '12,000,000,221';
            const text = new Range();
            text.selectNodeContents(cell);
            return text.getClientRects().length === 1 && cell.scrollWidth <= cell.clientWidth;
        }})(document.querySelector('{cell}'))"""), view


def client_load(visitor, cluster, user):
    """A user reads, and is denied writes, at another member than the dashboard's."""
    def is_over():
        cluster.ask("kv/range", {"key": encoded(f"/{user}/a")}, cluster.names[1])
        with contextlib.suppress(urllib.error.HTTPError):
            cluster.ask("kv/put", {"key": encoded("/forbidden")}, cluster.names[1])
        return not visitor.run("document.body.innerText.includes('Counting')")

    def is_counted():
        visitor.choose("Count by client")
        until("the count", is_over)
        cells = "[...row.cells].map(it => it.textContent)"
        rows = visitor.run(f"[...document.querySelectorAll('.load tr')].map(row => {cells})")
        return any(row[:2] == [user, "0"] and "0" not in row[2:4] for row in rows)

    cluster.log_in(user)
    visitor.turn_to("Health")
    until("the user's reads and denied writes", is_counted)
    visitor.judge("client-load", "Load on the cluster")
    cluster.log_in("root")


def late_author(visitor, cluster):
    """A change that arrives while the authors of earlier ones are being fetched gets its author too."""
    visitor.go(cluster.url() + "/ui/#/watch?prefix=/late/")
    visitor.read("Nothing has changed")
    visitor.run("""plain = fetch; resume = null; fetch = async (url, options) => {
        if (url.endsWith('changes')) await new Promise(it => { resume = it; fetch = plain; });
        return plain(url, options);
    }""")
    cluster.put("/late/1", "")
    visitor.wait("!!resume")
    cluster.put("/late/2", "")
    cluster.revision()
    visitor.run("resume()")
    visitor.read("/late/1", "/late/2")
    assert visitor.run("[...document.querySelectorAll('td.author')].map(it => it.textContent)") == ["root", "root"]
