"""The keepalive for all sessions."""

import httpx
import pytest
from fake import problem
from nodes import eventually


@pytest.mark.parametrize("has_route", [True, False])
def test_a_session_sends_its_own_keepalive_only_if_the_shared_one_missed_it(
    node, http, fake, connect, clock, has_route
):
    def forward(request):
        if request.path == "/v1/keepalives" and not has_route:
            return problem(404, "route-not-found")
        response = http.send(
            httpx.Request(request.method, node + request.path, headers=request.headers.items(), content=request.body)
        )
        return response.status_code, response.content

    proxy = fake(forward)
    client = connect(proxy.url)
    with client.session(3600) as first, client.session(3600) as second:
        # The shared keepalive is due after 1,080 s, and a session's own after 1,200 s.
        for round in (1, 2):
            clock.skipped = round * (1100 if has_route else 1300)
            eventually(lambda: min(first.remaining, second.remaining) > 3500)
        paths = [it.path for it in proxy.requests if it.method == "POST"]
        if has_route:
            assert paths == ["/v1/keepalives"] * 2
        else:
            assert set(paths) == {"/v1/keepalives", *(f"/v1/sessions/{it.id}/keepalive" for it in (first, second))}
