"""Finds the consumers' binaries, and installs missing ones into target/consumers."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from harness import ROOT, TARGET

HOME = TARGET.resolve() / "consumers"
ETCD_VERSION = "v3.7.5"


def _find(name: str, *directories: Path) -> str | None:
    return shutil.which(name, path=":".join([os.environ["PATH"], "/usr/sbin", *map(str, directories)]))


def debian(name: str, package: str = "") -> list[str]:
    """The command for a program. Its packages are only unpacked, because installing them would start a service."""
    if found := _find(name):
        return [found]
    root = HOME / name
    directories = root / "usr/bin", root / "usr/sbin"
    if not _find(name, *directories):
        root.mkdir(parents=True, exist_ok=True)
        if os.getuid() == 0:
            subprocess.run(["apt-get", "update", "-qq"], check=True)
        plan = ["apt-get", "install", "--simulate", "--reinstall", "--no-install-recommends", package or name]
        packages = re.findall(r"(?m)^Inst (\S+)", subprocess.check_output(plan, text=True))
        subprocess.run(["apt-get", "download", "-qq", *packages], cwd=root, check=True)
        for archive in root.glob("*.deb"):
            subprocess.run(["dpkg-deb", "--extract", archive, root], check=True)
    libraries = ":".join(map(str, [root / "usr/lib", *root.glob("**/*-linux-gnu")]))
    return ["env", f"LD_LIBRARY_PATH={libraries}", str(_find(name, *directories))]


def python(name: str, version: str) -> Path:
    """The program of a package from PyPI."""
    root = HOME / f"{name}-{version}"
    if not (root / "bin" / name).exists():
        subprocess.run(["python3", "-m", "venv", root], check=True)
        subprocess.run([root / "bin/pip", "install", "--quiet", "--no-compile", f"{name}=={version}"], check=True)
    return root / "bin" / name


def conda(name: str) -> str:
    if not _find(name, HOME / name / "bin"):
        assert shutil.which("micromamba"), f"put {name} or micromamba on the PATH"
        subprocess.run(["micromamba", "create", "-qy", "-p", HOME / name, "-c", "conda-forge", name], check=True)
    return str(_find(name, HOME / name / "bin"))


def _go_build(name: str, source: str) -> Path:
    module = HOME / "go"
    module.mkdir(parents=True, exist_ok=True)
    if not (module / "go.sum").exists():
        required = "".join(f"require go.etcd.io/etcd/{it}/v3 {ETCD_VERSION}\n" for it in ("client", "etcdutl"))
        (module / "go.mod").write_text(f"module consumers\ngo 1.27\n{required}")
    subprocess.run([conda("go"), "build", "-mod=mod", "-buildvcs=false", "-o", name, source], cwd=module, check=True)
    return module / name


def resolver() -> Path:
    return _go_build("resolver", str(Path(__file__).with_name("resolver.go")))


def counters() -> Path:
    return _go_build("counters", str(ROOT / "conformance/clients/counters.go"))


def etcdutl() -> Path:
    return _go_build("etcdutl", "go.etcd.io/etcd/etcdutl/v3")
