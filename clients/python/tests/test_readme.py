"""Runs the examples of the README in order, as a pod of a secure cluster."""

import re
import shutil
from pathlib import Path


def test_the_examples_run(secure, tmp_path, monkeypatch, capsys):
    (tmp_path / "endpoint").write_text(secure.url)
    for source, name in [(secure.ca, "ca.crt"), (secure.token, "token"), (secure.token, "ci.token")]:
        shutil.copy(source, tmp_path / name)
    monkeypatch.setenv("HOLDFAST_POD_DIR", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    readme = (Path(__file__).parent.parent / "README.md").read_text().replace("https://127.0.0.1:7700", secure.url)
    scope = {}
    for example in re.findall(r"```python\n(.*?)```", readme, re.DOTALL):
        exec(example, scope)
    scope["client"].close()
    assert capsys.readouterr().out.endswith("delete app/theme\n")
