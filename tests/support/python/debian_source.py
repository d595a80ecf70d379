"""Downloads Debian source packages, for their test suites."""
import re
import subprocess
import tempfile
from pathlib import Path


def download_source(package, destination, *, with_patches=True):
    """Uses private lists, so it needs no privileges and leaves the machine's apt state alone."""
    destination.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=destination.parent) as directory:
        work = Path(directory)
        (work / "lists/partial").mkdir(parents=True)
        (work / "parts").mkdir()
        for path in (*Path("/etc/apt").glob("sources.list"), *Path("/etc/apt/sources.list.d").glob("*")):
            if re.search(r"/debian\b", path.read_text()):
                text = re.sub(r"(?m)^Types:.*", "Types: deb-src", path.read_text())
                (work / "parts" / path.name).write_text(re.sub(r"(?m)^deb\s", "deb-src ", text))
        apt = ["apt-get", "-qq", "-oDir::Etc::SourceList=/dev/null", f"-oDir::Etc::SourceParts={work}/parts",
               f"-oDir::State::Lists={work}/lists", f"-oDir::Cache={work}"]
        subprocess.run([*apt, "update"], check=True)
        options = [] if with_patches else ["--tar-only"]
        subprocess.run([*apt, "source", *options, package], cwd=work, check=True, stdout=subprocess.DEVNULL)
        if not with_patches:
            subprocess.run(["tar", "-xf", next(work.glob("*.orig.tar.*z")), f"--one-top-level={package}-upstream",
                            "--strip-components=1"], cwd=work, check=True)
        next(work.glob(f"{package}-*")).rename(destination)
