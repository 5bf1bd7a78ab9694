"""The clusters that a client must not return to, because one that it has used replaced them."""

import re

from ._errors import UnreachableError
from ._http import Response

_IDS_MAX = 16
_ID = re.compile(r"[A-Za-z0-9_.-]{1,64}")


class ReplacedClusters:
    def __init__(self) -> None:
        self.ids: tuple[str, ...] = ()
        """Newest first. It is replaced as a whole, because a fork could leave a mutex locked."""

    def learn(self, response: Response) -> None:
        """Remembers the predecessors that a response names, unless its own cluster is replaced."""
        cluster = response.headers.get("cluster-id")
        if cluster is None or cluster in self.ids:
            return
        entries = (entry.strip(" \t") for entry in response.headers.get("cluster-replaces", "").split(","))
        listed = [entry for entry in entries if entry != cluster and _ID.fullmatch(entry)]
        if listed:
            self.ids = tuple(dict.fromkeys([*listed, *self.ids]))[:_IDS_MAX]

    def error(self, response: Response) -> UnreachableError | None:
        """Returns an error if the response is from one of the clusters."""
        cluster = response.headers.get("cluster-id")
        if cluster not in self.ids:
            return None
        return UnreachableError(f"the response is from cluster {cluster}, which has been replaced")
