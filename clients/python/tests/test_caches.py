"""The cache files that released clients have written."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from fake import DROP, Fake

import holdfast

FIXTURES = Path(__file__).parents[3] / "tests/fixtures"
PREFIXES = {"keys": ["base/", "app/"], "release": ["app/"]}


def describe(config: holdfast.ConfigSnapshot) -> str:
    """Has the form of the fixtures' keys.txt and release.txt."""
    lines = [f"{config.revision} {config.release or '-'}\n"]
    for name in config:
        item = config.item(name)
        lines.append(f"{name} {item.key} {item.content_type} {item.mod_revision} {item.value.hex()}\n")
    return "".join(lines)


@pytest.mark.parametrize("release", ["fbbdfd7f", "295b785a", "4d293e7d"])
@pytest.mark.parametrize("kind", PREFIXES)
def test_a_program_starts_from_the_cache_file_of_each_release(
    fake: Callable[..., Fake], connect: Callable[..., holdfast.Client], tmp_path: Path, release: str, kind: str
) -> None:
    folder = FIXTURES / release / "caches"
    copy = shutil.copy(folder / f"python-{kind}.json", tmp_path)
    client = connect(fake(lambda _: DROP).url, deadline=0.1)
    with client.config(*PREFIXES[kind], released=kind == "release", cache=copy) as config:
        assert describe(config.current) == (folder / f"{kind}.txt").read_text()
