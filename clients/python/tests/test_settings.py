"""Settings, credentials and TLS."""

import shutil

import pytest
from fake import problem, script

import holdfast
from holdfast._settings import Settings

POD = "https://pod.invalid:7700"


@pytest.fixture
def pod(tmp_path, monkeypatch):
    for name, text in {"endpoint": POD, "token": "# comment\n\npod-token\n", "namespace": "shop"}.items():
        (tmp_path / name).write_text(text)
    monkeypatch.setenv("HOLDFAST_POD_DIR", str(tmp_path))
    return tmp_path


def tokens(settings):
    return [settings.token and settings.token.for_endpoint(endpoint) for endpoint in settings.endpoints]


def test_the_pods_token_goes_only_to_its_endpoint_and_never_over_http(pod, monkeypatch):
    monkeypatch.setenv("HOLDFAST_ENDPOINT", f"{POD}, https://other.invalid, http://pod.invalid:7700")
    assert tokens(Settings(None, {})) == ["pod-token", None, None]
    monkeypatch.setenv("HOLDFAST_TOKEN_FILE", str(pod / "token"))
    assert tokens(Settings(None, {})) == ["pod-token", "pod-token", None]


@pytest.mark.usefixtures("pod")
def test_arguments_override_variables_which_override_the_pod(monkeypatch):
    assert (Settings(None, {}).endpoints, Settings(None, {}).namespace) == ([POD], "shop")
    monkeypatch.setenv("HOLDFAST_NAMESPACE", "billing")
    monkeypatch.setenv("HOLDFAST_TOKEN", "variable\n")
    assert (Settings(None, {}).namespace, tokens(Settings(None, {}))) == ("billing", ["variable"])
    assert tokens(Settings(None, {"token": "argument"})) == ["argument"]
    assert (Settings(POD, {}).namespace, tokens(Settings(POD, {}))) == ("default", [None])


@pytest.mark.parametrize(
    ("endpoints", "options"),
    [
        (None, {}),
        ([], {}),
        ("", {}),
        ("ftp://a.invalid", {}),
        ("a.invalid:port", {}),
        ("a.invalid:99999", {}),
        ("http://user:secret@a.invalid", {}),
        ("a.invalid?x", {}),
        (POD, {"token": "secret with spaces"}),
        (POD, {"token_file": "missing"}),
        (POD, {"ca_file": __file__}),
        (POD, {"key_file": __file__}),
        (POD, {"deadline": 0}),
    ],
)
def test_unusable_settings_are_rejected_without_quoting_a_credential(endpoints, options):
    with pytest.raises(holdfast.SetupError) as caught:
        holdfast.Client(endpoints, **options)
    assert "secret" not in str(caught.value).replace("/secrets/", "")


def test_the_last_usable_token_stays_in_effect(fake, connect, tmp_path):
    server, file = fake(script(problem(404, "key-not-found"))), tmp_path / "token"
    file.write_text("one")
    client = connect(server.url, token_file=file)
    for text in ["one", "two\r\n", ""]:
        file.write_text(text)
        assert client.get("k") is None
    assert [request.headers["Authorization"] for request in server.requests] == ["Bearer one", *["Bearer two"] * 2]


def test_the_certificate_must_be_trusted_and_have_the_name(secure, connect):
    # With this deadline, the calls return only if a TLS fault is not retried.
    options = {"token_file": secure.token, "deadline": 3600}
    assert connect(secure.url, ca_file=secure.ca, server_name="localhost", **options).get("none") is None
    for wrong in [{}, {"ca_file": secure.ca, "server_name": "other.invalid"}]:
        client = connect(secure.url, **wrong, **options)
        with pytest.raises(holdfast.UnreachableError, match="CERTIFICATE_VERIFY_FAILED"):
            client.put("k", "v")
    with pytest.raises(holdfast.UnreachableError, match="CERTIFICATE_VERIFY_FAILED"):
        next(client.watch())


def test_a_changed_ca_file_takes_effect_and_a_broken_one_does_not(secure, connect, tmp_path):
    # The node's own certificate is a usable file, but not the CA that signed it.
    file = shutil.copy(secure.ca.with_name("tls.crt"), tmp_path / "ca.crt")
    client = connect(secure.url, ca_file=file, token_file=secure.token)
    with pytest.raises(holdfast.UnreachableError):
        client.get("none")
    file.write_text(f"# für tests\n{secure.ca.read_text()}", encoding="utf-16", newline="\r\n")
    assert client.get("none") is None
    file.write_text("half written")
    assert client.get("none") is None
