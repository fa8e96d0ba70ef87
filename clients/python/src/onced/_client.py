"""The clients of the HTTP API, for operations that do not start with an HTTP request."""

from __future__ import annotations

import asyncio
import collections
import functools
import http.client
import inspect
import itertools
import logging
import os
import random
import secrets
import ssl
import time
from collections.abc import Callable
from typing import Any

from ._background import _Cancels, _in_background, _shared
from ._batches import _Lane, _Member
from ._binding import _Binding, _OtherCluster
from ._callbacks import _Callbacks, _loop
from ._durations import _in_seconds, _seconds
from ._enums import _text_for
from ._errors import OncedError, _Asked, _is_guard_refusal
from ._fingerprint import fingerprint
from ._hooks import _current
from ._keys import _account_name, _given_account, tenant_of
from ._labels import _explain_old_node, _with_label_fields
from ._limits import _TRY_TIMEOUT, CALL_TIMEOUT, CANCEL_TIMEOUT
from ._lookups import Question
from ._named import NamedOperation, _Registration
from ._nesting import _is_nested, _NotingError
from ._notices import _check_on_unknown
from ._once import _check_function, _run, _run_async
from ._operation import Operation, _abandon
from ._orders import Pays, _OrderPoller
from ._outage import _CheckedSocket, _hurries, _is_down, _is_silent, _is_total_outage, _note_wait, _should_log, _watch_nodes
from ._policy import _once_policy
from ._polling import Lookup, _Poller, _Polling
from ._transactions import _atomic_database, _atomic_database_async, _refuse_transaction
from ._transport import _Node, _decode_result, _encode_fields, _path, _shorten
from ._uncompared import _request_json
from ._unmatched import _note_protection
from ._workers import _in_thread


class Client:
    """Calls the HTTP API of a cluster. Threads can share a Client.

        cluster = onced.Client(["http://onced-1:8480", "http://onced-2:8480", "http://onced-3:8480"])
        charge = cluster.once("invoice-7", lambda: pay(invoice), request={"amount": 1299})

    Each of the other methods is one call of the API, and returns its JSON. They also accept scope, account, and
    timeout. A call is repeated on one node after the other until its result is known, for up to timeout seconds
    (default: 30). A duration can also be a text such as "30s". All errors are OncedErrors.

    A Client never mixes two clusters. It starts with the one that most of the nodes belong to, and follows a restore or
    a recovery. With cluster_id, whose default is ONCED_CLUSTER_ID, it uses only that cluster.

    on_unknown is the default of that option for once, and for a middleware that uses this client.
    """

    _in_memory = False
    _pollers: list[_Polling]  # only of a client in memory

    def __init__(self, nodes=None, token=None, *, log=None, cluster_id=None, on_unknown=None):
        _check_on_unknown(on_unknown)
        self._on_unknown, self._order_lookups = on_unknown, _Callbacks()
        nodes = nodes or os.environ.get("ONCED_NODES") or "http://127.0.0.1:8480"
        self.nodes = [_Node(url) for url in (nodes.split(",") if isinstance(nodes, str) else nodes)]
        self.token = (os.environ.get("ONCED_TOKEN", "") if token is None else token).strip()
        self.log = log or logging.getLogger("onced")
        self._current = 0  # the index of the node that gets the next call
        self._next_search = 0.0  # for the leader
        self._down_until = 0.0  # 0 if a node processed the last call
        self._lanes = collections.defaultdict(_Lane)
        self._binding = _Binding(self, cluster_id or os.environ.get("ONCED_CLUSTER_ID", "").strip())

    @property
    def cluster_id(self) -> str | None:
        """The ID of the cluster in use. The first call chooses it."""
        return self._binding.cluster or None

    def once(self, key, function, request=None, *, scope="", account=..., wait=0, **options):
        """Runs function once for a key, and returns its result. A repeated call returns the same.

        The result can contain JSON's types, Decimal, datetime, date, time, timedelta, UUID, bytes, and sets. Even in
        the first call, tuples become lists, enums their values, and dataclasses and objects with model_dump or to_dict
        become dictionaries. Any other result is only returned by the first call. A repeated one raises the error
        response_not_kept. If it is an HTTP response, its Onced-Outcome applies, and a 5xx without that header is unknown.

        request describes the operation, with the same types. The same key with another request is an error. After an
        exception, the operation may have happened, so it does not run again until someone has settled the key. If
        nothing happened, the function raises NotExecuted. The options are those of reserve, and these:

        account: the ID of the customer whose key it is. It must not be empty. Omit it if the work belongs to nobody.
        timeout: the longest time until the operation has taken effect. AsyncClient then cancels the function.
        lookup: a function of a Question that returns the result of an operation whose outcome is unknown, or NOT_FOUND.
            It requires timeout. To have it asked in the background too, pass the result of the method lookup.
        lookup_by_account: says that the lookup never finds the operation of another account.
        steps: passes the Operation to the function, which has effects only in Operation.step or Operation.astep.
        on_unknown: a function that receives an UnknownOutcome.
        pays: a Pays with the order that the operation pays. It requires timeout. If the order is paid, or may be, the
            code of the error starts with guard_.
        labels: a dictionary that says what the operation is about, such as {"order": order.id}. Operators search for it.
        once_per: a Guard with a name. It refuses the call while another key with the same value of its label is running,
            is unknown, or may have succeeded. The code of the error starts with guard_, and the key stays unused.
        one_at_a_time: is like once_per, but refuses only while another key is running or unknown. wait applies to both.
        declined: a function that returns True if a result of function or lookup had no effect, such as a declined card. The
            result is still replayed, but pays and once_per let another key run.
        """
        if inspect.iscoroutinefunction(function):
            raise TypeError("Client.once cannot run an asynchronous function; use AsyncClient")
        _refuse_transaction("once", _atomic_database())
        with _NotingError():
            return _run(self._begin(key, function, request, scope, account, wait, options), function)

    def lookup(self, name: str, function: Callable[[Question], Any], *, scope: str = "",
               declined: Callable[[Any], Any] | None = None) -> Lookup:
        """Returns a lookup for once that also runs in the background, until it is closed. Call it when the process starts.

        All instances of the service share the name, and nothing else in the cluster may use it. declined is that of
        once, and is also the default for the calls that use this lookup.
        """
        return Lookup(_Poller(self, name, scope or "", function, declined=declined))

    def look_up_orders(self, *, lookup_name: str, **pays: Any) -> Callable[[], None]:
        """Settles interrupted payments in the background. Call it when the process starts. The result stops it.

        It is responsible for the calls of once whose Pays has the same lookup_name and name. Its arguments are those of
        Pays, without order.
        """
        return _OrderPoller(self, Pays(None, lookup_name=lookup_name, **pays)).close

    def operation(self, name: str, function: Callable[[Operation, Any], Any], **options: Any) -> NamedOperation:
        """Registers an operation that this process also resumes in the background. Call it when the process starts.

        function receives the Operation and the input of a call, and has effects only in steps. All instances of the
        service share the name. timeout is required, and limits each step. lease and wait are 10 seconds by default.
        scope, retention, tombstone, pays, labels, once_per, one_at_a_time, declined, and on_unknown are those of once,
        but labels and the order in pays are functions of the input. Lookups find the account in current_operation.

        With resumes=False, the process only calls the operation. Use that where it can be frozen between requests.
        On a serverless platform, resumes is required.
        A reload of the module that has registered the operation replaces its function and options for new attempts.
        """
        return NamedOperation(_Registration(self, name, function, options, is_async=False))

    def reserve(self, key, fingerprint="", *, lease=30, wait=0, scope="", account=None, timeout=30, _tag="",
                _limit=None, _ahead=None, **options):
        """Requests the right to run an operation. If "replayed" is true in the result, the operation is done.
        Otherwise, run it, and then call complete with the token. Section 5.3 of the specification lists the options."""
        if isinstance(options.get("pays"), Pays):
            raise ValueError("reserve does not call the lookup of an order; pass pays to once instead")
        _note_protection()
        lease = _seconds("lease", lease)
        fields = _ahead.fields if _ahead else self._reserve_fields(lease, _tag, _limit, fingerprint=fingerprint, **options)
        sent = _ahead.began if _ahead else time.monotonic()
        target = {"scope": scope, "account": account}
        try:
            reserved = self._post(key, "reserve", fields, "replayed", wait=wait, timeout=timeout, _ahead=_ahead, **target)
            if "question" in reserved:
                raise _Asked(reserved["question"])
            if not reserved.get("repeated") or time.monotonic() - sent <= lease / 2:
                return reserved
            error = OncedError("unavailable", "the lease may have expired before the reservation arrived")
            error.uncertain = True
        except OncedError as refused:
            error = _explain_old_node(refused)
        if error.uncertain and "owner" not in options:
            # A reservation that nobody knows about must not block the key.
            deadline = time.monotonic() + CANCEL_TIMEOUT
            _shared(_Cancels).add(lambda: self._cancel(key, fields["owner"], target, deadline))
        raise error

    def complete(self, key, token, response=None, *, unknown="", **target):
        """Stores the response of an operation: a dictionary with status, headers, and body. If it is not known whether
        the operation happened, set unknown to the reason instead."""
        fields = {"response": response} if response else {"outcome": "unknown", "reason": _shorten(unknown, 1024)}
        return self._post_as_holder(key, token, "complete", fields, "state", **target)

    def release(self, key, token, **target):
        """Makes the key unused again, because nothing happened."""
        return self._post_as_holder(key, token, "release", {}, "key", **target)

    def renew(self, key, token, *, lease=None, **target):
        """Starts a new lease."""
        return self._post_as_holder(key, token, "renew", {"lease": lease}, "lease_expires_at", **target)

    def get(self, key, *, scope="", **target):
        """Returns the record of a key."""
        return self._call("GET", _path(key, "", scope), None, "state", **target)

    def _shares_cluster(self, other: Client) -> bool:
        """Reports whether two clients have the same records, as far as their options tell."""
        if self._in_memory or other._in_memory:
            return self is other
        return not {node.url for node in self.nodes}.isdisjoint(node.url for node in other.nodes)

    def _reserve_timeout(self) -> float:
        """Returns how long a request can wait for its reservation. In an outage, only one request in ten seconds waits
        long. The others must not occupy the threads of the server, which also has other work."""
        now = time.monotonic()
        if now < self._down_until:
            return 1
        if self._down_until:
            self._down_until = now + CALL_TIMEOUT
        return CALL_TIMEOUT

    def _begin(self, key, function, request, scope, account, wait, options, is_async=False) -> Operation | dict:
        """Performs the first steps of once. Returns the operation if it must run now, else the replay."""
        _check_function("once", function)
        wait, options = _seconds("wait", wait), _in_seconds(_with_label_fields(options, self.log))
        policy = _once_policy(self, scope, options, is_async)
        digest = fingerprint("", "", "", [("content-type", "application/json")], _request_json(request, self.log).encode())
        account = None if account is ... else _given_account(account, self.log)
        operation = policy.operation(self, key, scope, account, {"fingerprint": digest, **options})
        return self._take(operation, wait) or operation

    def _take(self, operation: Operation, wait: float) -> dict | None:
        """Returns the replay of an operation, or None if it must run now."""
        watch = (_current.get() or operation).watch  # of the handler that makes this call, if there is one
        watch.refusal = None
        try:
            stored = operation.reserve(wait)
        except OncedError as error:
            watch.refusal = error if _is_guard_refusal(error) else None
            raise
        if not stored:
            operation.confirm()
        return stored

    def _cancel(self, key, owner, target, deadline):
        try:
            self._post(key, "release", {"owner": owner}, "key", timeout=deadline - time.monotonic(), **target)
        except OncedError as error:
            self.log.warning("canceling a failed reserve: %s; the key can stay reserved until its lease expires", error)

    def _post(self, key, call, fields, member, *, scope="", _ahead=None, **options) -> dict:
        _text_for("scope", scope, str, self.log)
        first = _ahead or _Member(self, key, call, fields, scope, **options)
        try:
            if not _ahead:
                first.wait()
            if result := first.decide(member):
                return result
            # If an answer were sent twice, the node would not pause before the next lookup.
            is_answer = "answer" in (fields.get("pays") or ())
            return self._call("POST", _path(key, call, scope), fields, member, **options, began=first.began,
                              uncertain=first.uncertain, begins=call == "reserve" and not fields.get("step"),
                              may_withhold_wait=not is_answer and (first.result or {}).get("status") != 409)
        finally:
            first.has_left = True

    def _answer_about_order(self, asked: dict[str, Any], answer: dict[str, Any]) -> None:
        self._call("POST", _path(asked["key"], "answer", asked["scope"]), {"token": asked["token"], **answer}, "state",
                   tenant=asked["tenant"], timeout=CALL_TIMEOUT)

    def _reserve_fields(self, lease: Any, _tag: str, _limit: Any = None, **options: Any) -> dict:
        return {"owner": secrets.token_hex(16) + _tag, "lease": lease, "timeout": _limit,
                **_with_label_fields(options, self.log)}

    def _post_as_holder(self, key: str, token: int, call: str, fields: dict, member: str, **options: Any) -> dict:
        return self._post(key, call, {"token": token, **fields}, member, **options)

    def _call(self, method, path, fields, member, *, account=None, wait=0, timeout=30, quiet=False,
              began=None, uncertain=False, begins=False, may_withhold_wait=False, tenant=None) -> dict:
        """Sends a request to one node after the other until its result is known. Every result has the given member.
        A quiet call leaves its failures to the caller. uncertain
        says that an earlier try may have taken effect. A long outage refuses a call that begins an operation at once.
        With may_withhold_wait, a load balancer gets the wait only after a node has said that the key is busy, because a
        probe can reach another node than the try."""
        headers = self._headers()
        if account is not None:
            tenant = tenant_of(_account_name(account, self.log))
        if tenant:
            headers["Onced-Tenant"] = tenant
        wait, timeout = _seconds("wait", wait), _seconds("timeout", timeout)
        wait_until = (began or time.monotonic()) + wait
        deadline = wait_until + timeout
        count, problems, pause_until = len(self.nodes), {}, {}  # of the nodes that have failed
        foreign = {}  # refusals by other clusters or for a low feature level, which say more than later failures
        refusals = []  # the nodes that have said no_leader
        binding = self._binding
        undecided = binding.bind(deadline)  # why no cluster can be chosen
        first = self._current
        if wait:
            _note_wait(binding, self.nodes[first])
        if _is_down(self.nodes[first]):
            self._switch_from(first)
        is_hurried = begins and _hurries(binding, wait, timeout)
        for attempt in itertools.count():
            now, first = time.monotonic(), self._current
            candidates = [(first + i) % count for i in range(count)]
            if is_hurried:
                candidates = [i for i in candidates if i not in problems and not _is_silent(self.nodes[i])]
            if not candidates:
                break
            index = min(candidates, key=lambda i: max(pause_until.get(i, 0), now))
            pause = pause_until.get(index, 0) - now
            if undecided or now + max(pause, 0) >= deadline:
                break
            if pause > 0:
                time.sleep(pause)
            node, waiting = self.nodes[index], max(wait_until - time.monotonic(), 0)
            left = deadline - time.monotonic() - waiting
            if len(problems) < count - 1:
                left /= 2  # for the nodes that have not been tried
            withholds_wait = may_withhold_wait and waiting and count == 1 and binding.members > 1
            if withholds_wait:
                waiting = 0
            sent = False
            named = headers["Onced-Cluster"] = binding.name()
            try:
                body = fields and _encode_fields({**fields, "wait": waiting})
                limit = min(max(left, 0.05), _TRY_TIMEOUT)
                binding.verify(node, named, limit)
                connection = node.connect()
                if waiting:
                    # The first try can have begun in a batch.
                    since = began if began and attempt == 0 else time.monotonic()
                    connection.sock = _CheckedSocket(binding, node, connection, since + limit)
                sent = True
                response = node.send(connection, method, path, headers, body, limit + waiting)
                node.asked_at = 0.0
                if node.watch and response[0] < 500:
                    node.watch.has_responded, node.watch.is_down = True, False
                return self._accept(node, named, *response, member)
            except _OtherCluster as refusal:
                error, sent, undecided = refusal, refusal.sent, binding.rebind(node, refusal, deadline)
            except OncedError as reply:
                error = reply
            except ssl.SSLCertVerificationError as cause:
                error = OncedError("unavailable", f"{cause}; set ONCED_CA to the authority of the node's certificate")
            except (OSError, http.client.HTTPException) as cause:
                error = OncedError("unavailable", str(cause) or type(cause).__name__)
            if withholds_wait and error.status == 409 and error.retry == "same_key":
                may_withhold_wait = False
                continue
            if error._refused == "no_leader" and not _is_nested():
                refusals.append(index)
                error.final = _is_total_outage(binding, self.nodes, refusals, deadline)
                if count == 1 and not error.final:
                    continue  # The other nodes behind a load balancer need no pause.
                if _is_down(self.nodes[self._current]):  # Another call has switched to it before that was known.
                    self._current = index
                # The nodes that are down come after the next try of this one.
                pause_until.update({i: time.monotonic() + 2 for i in range(count) if _is_down(self.nodes[i])})
            if error.final:
                self._down_until = 0.0
                error.uncertain = uncertain
                raise error
            sent = sent and not error._refused
            uncertain, node.trusted_until = uncertain or sent, 0.0
            if isinstance(error, _OtherCluster) and named != binding.name():
                problems, pause_until, foreign = {}, {}, {}  # The earlier tries were meant for another cluster.
                continue
            pause = min(0.05 * 2 ** (attempt // count), 1) * random.uniform(0.5, 1)
            pause_until[index] = time.monotonic() + max(pause, error.retry_after or 0)
            problems[index] = f"{node.url}: {error.detail}"
            if error.retry == "stop" or isinstance(error, _OtherCluster) and binding.cluster and error.identity.cluster:
                foreign[index] = problems[index]
            # Several nodes may be down. A node that refuses the cluster's ID is up, so it needs no probe.
            # Behind a load balancer, probes could use up the turns of the right cluster.
            if attempt > 0 and not isinstance(error, _OtherCluster):
                _watch_nodes(binding, self.nodes)
            if self._current == index and count > 1:
                self._switch_from(index)
                if not quiet and not is_hurried and _should_log(error):
                    self.log.warning("a node failed; continuing with the next one: %s", problems[index])
            elif attempt == 0 and not self._down_until and not quiet and _should_log(error):
                self.log.warning("a node failed; trying again: %s", problems[index])
        if (problems or undecided) and not quiet:
            self._down_until = time.monotonic() + CALL_TIMEOUT
        summary = "all nodes are down" if is_hurried else "no node processed the call in time"
        detail = undecided or "; ".join([summary, *{**problems, **foreign}.values()])
        error = OncedError("unavailable", detail, retry_after=1)
        if is_hurried:
            error._refused = "no_leader"
        error.uncertain = uncertain
        raise error

    def _switch_from(self, index: int) -> None:
        """Makes later calls start with the next node that is not down."""
        others = *range(index + 1, len(self.nodes)), *range(index)
        self._current = next((i for i in others if not _is_down(self.nodes[i])), index)

    def _headers(self) -> dict[str, str]:
        headers = {"Content-Type": "application/json"}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        return headers

    def _accept(self, node: _Node, named: str, status: int, headers: dict, data: bytes, member: str) -> dict:
        """Returns the result in a response, or raises its error."""
        self._binding.check(node, named, status, headers, data)
        result = _decode_result(status, headers, data, member)
        self._down_until = 0.0
        if headers.get("onced-role") == "follower" and time.monotonic() > self._next_search:
            self._next_search = time.monotonic() + 10
            _in_background(self._find_leader, daemon=True)
        return result

    def _find_leader(self):
        """Makes later calls start with the leader, because a follower has to forward them."""
        for index, node in enumerate(self.nodes):
            named = self._binding.name()
            try:
                self._binding.verify(node, named, 1)
                status, headers, data = node.send(node.connect(), "GET", "/readyz", {}, None, 1)
                self._binding.check(node, named, status, headers, data)
            except (OSError, http.client.HTTPException, _OtherCluster):
                continue
            if headers.get("onced-role") == "leader":
                self._current = index


class AsyncClient:
    """The same as Client for asyncio. All methods are asynchronous, and once awaits the result of its function."""

    def __init__(self, nodes=None, token=None, *, log=None, cluster_id=None, on_unknown=None):
        self._client = Client(nodes, token, log=log, cluster_id=cluster_id, on_unknown=on_unknown)

    @property
    def cluster_id(self) -> str | None:
        """The ID of the cluster in use. The first call chooses it."""
        return self._client.cluster_id

    def __getattr__(self, name):
        return functools.partial(_in_thread, getattr(self._client, name))

    async def reserve(self, key, fingerprint="", *, scope="", account=None, **options):
        target = {"scope": scope, "account": account}

        def release(reserved):
            if not reserved["replayed"]:
                self._client.release(key, reserved["token"], **target)

        return await _in_thread(self._client.reserve, key, fingerprint, **target, **options, if_canceled=release)

    async def once(self, key, function, request=None, *, scope="", account=..., wait=0, **options):
        _loop.set(asyncio.get_running_loop())
        if isinstance(options.get("lookup"), Lookup):
            options["lookup"]._poller.use()
        _refuse_transaction("once", await _atomic_database_async(patience=1))
        begin = functools.partial(self._client._begin, is_async=True)
        with _NotingError():
            operation = await _in_thread(begin, key, function, request, scope, account, wait, options, if_canceled=_abandon)
            return await _run_async(operation, function)

    def lookup(self, name: str, function: Callable[[Question], Any], *, scope: str = "",
               declined: Callable[[Any], Any] | None = None) -> Lookup:
        """Is like Client.lookup, and not asynchronous. Call it in the event loop that the function needs."""
        return self._client.lookup(name, function, scope=scope, declined=declined)

    def look_up_orders(self, *, lookup_name: str, **pays: Any) -> Callable[[], None]:
        """Is like Client.look_up_orders. Call it in the event loop that the lookup needs."""
        return self._client.look_up_orders(lookup_name=lookup_name, **pays)

    def operation(self, name: str, function: Callable[[Operation, Any], Any], **options: Any) -> NamedOperation:
        """Is like Client.operation, and not asynchronous. Call it in the event loop in which the resumes must run."""
        return NamedOperation(_Registration(self._client, name, function, options, is_async=True))
