"""Clients for unit tests, which keep their records in memory."""

from __future__ import annotations

import asyncio
import contextvars
import copy
import hashlib
import itertools
import json
import logging
import re
import secrets
import threading
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from ._attempt import _Attempt, _pending_error
from ._client import AsyncClient, Client
from ._declines import _declines
from ._errors import OncedError
from ._keys import _account_name, tenant_of
from ._labels import _guards_in
from ._memoryguards import _blocks, _contradicts, _guard_error, _guard_refusal, _subject_of
from ._memoryorders import _judge_order, _order_id, _undid_steps
from ._middleware import _FUNCTION_SCOPE
from ._named import _Registration
from ._notices import UnknownOutcome
from ._steps import _STEP_SCOPE, _step_key

_NEVER = "2999-01-01T00:00:00.000Z"


class MemoryClient(Client):
    """A Client for unit tests that needs no cluster. Pass it as the client of a middleware, or call once.

    It has no clock: nothing expires, a duplicate does not wait, "not found" and "unpaid" count at once, and nothing
    runs in the background. on_unknown is called before the call or the request ends.
    """

    _in_memory = True

    def __init__(self, *, log: logging.Logger | None = None,
                 on_unknown: Callable[[UnknownOutcome], Any] | None = None) -> None:
        super().__init__("http://memory.invalid", "", log=log, cluster_id=secrets.token_hex(16), on_unknown=on_unknown)
        self._table, self._pollers = _MemoryTable(), []

    def stage_unknown(self, key: str, *, account: Any = None, scope: str = "", step: str | None = None) -> None:
        """Makes the next request with a key, or one step of it, find that an earlier attempt may have happened."""
        with self._table.lock:
            self._table.staged.add((_memory_tenant(account), scope, key, step))

    def resume(self) -> None:
        """Runs each unfinished named operation once, as the background of a real client would."""
        for context, attempt in self._resumes(None):
            context.run(attempt.run)

    def _resumes(self, loop: asyncio.AbstractEventLoop | None) -> Iterator[tuple[contextvars.Context, _Attempt]]:
        named = {(poller.name, poller.scope): poller for poller in self._pollers
                 if isinstance(poller, _Registration) and poller.resumes is not False}
        for record in list(self._table.records.values()):
            call, context = record.get("operation", {}), contextvars.Context()
            registered = named.get((call.get("name"), record["scope"]))
            if registered and (attempt := context.run(registered.follow_offer, {**record, **call}, loop)):
                yield context, attempt

    def _call(self, method: str, path: str, fields: Any, member: str, *, account: Any = None, **_: Any) -> dict[str, Any]:
        url = urlsplit(path)
        query, names = dict(parse_qsl(url.query)), [unquote(name) for name in url.path.split("/")[3:]]
        tenant, scope, table = _memory_tenant(account, self.log), query.get("scope", ""), self._table
        with table.lock:
            if not names:  # a report, or the list of stored redirects
                return {"records": [{"key": key} for (*place, key), record in sorted(table.records.items())
                                    if place == [tenant, scope] and record["state"] == query.get("state")
                                    and key.startswith(query["prefix"])]}
            if not re.fullmatch("[ -~]{1,255}", names[0]):
                raise OncedError("idempotency_key_invalid", "expected a key with 1 to 255 printable ASCII characters")
            call = getattr(table, names[1] if len(names) > 1 else "get")
            result: dict[str, Any] = call((tenant, scope, names[0]), copy.deepcopy(fields))
            return copy.deepcopy(result)


class AsyncMemoryClient(AsyncClient):
    """The same as MemoryClient for asyncio."""

    def __init__(self, *, log: logging.Logger | None = None,
                 on_unknown: Callable[[UnknownOutcome], Any] | None = None) -> None:
        self._client = memory = MemoryClient(log=log, on_unknown=on_unknown)
        self.stage_unknown, self._resumes = memory.stage_unknown, memory._resumes

    async def resume(self) -> None:
        """Is like MemoryClient.resume."""
        for context, attempt in self._resumes(asyncio.get_running_loop()):
            await context.run(asyncio.ensure_future, attempt.run_async())


def _memory_tenant(account: Any, log: Any = None) -> str:
    return "default" if account is None else tenant_of(_account_name(account, log))


def _step_seed(tenant: str, scope: str, key: str, fingerprint: str) -> str:
    return hashlib.sha256(f"onced step v1\n{tenant}\n{scope}\n{key}\n{fingerprint}".encode()).hexdigest()


_ID = tuple[str, str, str]  # the tenant, the scope, and the key


class _MemoryTable:
    """The records of a MemoryClient. Each public method is a call of the API."""

    def __init__(self) -> None:
        self.lock, self.tokens = threading.Lock(), itertools.count(1)
        self.records: dict[_ID, dict[str, Any]] = {}
        self.staged: set[tuple[str, str, str, str | None]] = set()  # IDs with the name of a step
        self.questions: dict[_ID, int] = {}  # the token of the running lookup, or 0 after one that settled nothing
        self.orders: dict[tuple[str, ...], _ID] = {}  # the key for which an order is being looked up

    def reserve(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        step, resumes = fields.get("step"), bool(fields.get("steps") or fields.get("on_lapse") == "retry")
        parent = (place[0], step["scope"], step["key"]) if step else place
        if step and self._held(parent, step["token"])["state"] != "in_progress":
            raise OncedError("stale_token", "the attempt of the step's operation has ended")
        if step and step["name"] in self.records[parent]["skipped"]:
            raise OncedError("step_not_executed", "the operation has continued without the step")
        call, payment = fields.get("operation"), step and fields.pop("pays", None)
        if call and "resume" in call:
            return self._resume(place, self._held(place, call["resume"]), offered=True)
        if call:
            fields["fingerprint"] = json.dumps([call["name"], json.loads(call["input"])], sort_keys=True)
        if self._unstage(parent, step and step["name"]):
            self.records[place] = {**self._new(place, fields), "state": "unknown", "unknown_reason": "staged by a test"}
            self._add_step(parent, step)
        record, order = self.records.get(place), _order_id(fields)
        if order and "token" in fields["pays"].get("answer", ()):
            self.orders.pop(order, None)
        if record and (record["fingerprint"] != fields["fingerprint"] or _contradicts(record, fields)
                       or order and _order_id(record) not in ((), order)):
            raise self._refusal("idempotency_conflict", record)
        if record and record.get("order_status") == "paid":
            raise _guard_error("guard_already_done", "order", stops=True)
        if record and "operation" in record:
            return self._resume(place, record)
        if record and step and resumes and record.get("response", {}).get("body_omitted"):
            record.update(state="unknown", on_lapse="retry")
        if record and record["state"] == "completed":
            return {"replayed": True, "response": record["response"], "expires_at": _NEVER}
        if record and (record["state"] == "in_progress" or self.questions.get(place)):
            raise self._refusal("request_in_progress", record)
        asks_by_key = "lookup" in fields and place not in self.questions
        if order and not (record and (asks_by_key or self._may_have_had_effect(record))):
            if question := self._pass_order(place, fields):
                return {"replayed": False, "question": question}
            record = self.records.get(place)
        if record and not (record["on_lapse"] == "retry" or record["resumable"] and resumes):
            if "lookup" not in fields or self.questions.pop(place, None) == 0:
                raise self._refusal("outcome_unknown", record)
            self.questions[place] = token = next(self.tokens)
            return {"replayed": False, "question": {"scope": place[1], "key": place[2], "token": token, "within": "10s",
                                                    "attempt": record["attempt"], "request": fields.get("request", "")}}
        if step:
            # A step that may be repeated must not keep a retry from the lookup of a later one.
            has_begun = "operation" in self.records[parent] and step["name"] in self.records[parent]["steps"]
            self._check_steps(parent, ["unknown"], except_lookups=bool(record) or has_begun)
            if payment and (question := self._pass_payment(parent, place, step, payment.get("answer", {}).get("status"))):
                return {"replayed": False, "question": question}
            self.records[parent]["skipped"] += self.records[parent]["released"]
            self._add_step(parent, step)
        new = self._new(place, fields)
        if record:
            new.update(attempt=record["attempt"] + 1, steps=record["steps"], skipped=record["skipped"],
                       ran_before=record["ran_before"] or not record["resumable"])
        self._pass_guards(record, new, bool(fields.get("observe_guards")))
        self.records[place] = new
        return {**new, "replayed": False, "step_seed": _step_seed(*place, new["fingerprint"])}

    def renew(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        return self._held(place, fields["token"])

    def complete(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        record = self._held(place, fields["token"])
        if "response" in fields:
            self._check_steps(place, ["unknown", "in_progress"])
            self._finish(record, fields["response"])
        else:
            record.update(state="unknown", unknown_reason=fields.get("reason", ""))
            if "operation" in record:  # It never stops with the reason "code", which takes time.
                try:
                    self._check_steps(place, ["unknown"], except_lookups=True)
                except OncedError:
                    record["operation"]["stopped"] = "step"
        return record

    def release(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        record = self._held(place, fields["token"]) if place in self.records else None
        if record and (record["steps"] or record["on_lapse"] == "retry" and record["attempt"] > 1
                       or record.get("offered") and "replaced" not in record):
            record["state"] = "unknown"
        elif record:
            del self.records[place]
            if step := record.get("step"):
                self.records[place[0], step["scope"], step["key"]]["released"].append(step["name"])
        return {"key": place[2]}

    def answer(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        del self.questions[place]
        if fields["outcome"] == "executed":
            self._finish(self.records[place], fields["response"])
        elif fields["outcome"] == "not_executed":
            del self.records[place]
        else:
            self.questions[place] = 0
        return {}

    def get(self, place: _ID, _: None) -> dict[str, Any]:
        if place not in self.records:
            raise OncedError("key_not_found", "the key has no record")
        return {**self.records[place], "blocks": True} if _blocks(self.records[place]) else self.records[place]

    def _new(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        return {"tenant": place[0], "scope": place[1], "key": place[2], "state": "in_progress", "attempt": 1,
                "token": next(self.tokens), "lease_expires_at": _NEVER, "on_lapse": "hold", "steps": [],
                "resumable": bool(fields.get("steps")), "released": [], "skipped": [], "ran_before": False,
                **_subject_of(fields),
                **{name: fields[name] for name in ("fingerprint", "owner", "on_lapse", "lookup", "step", "pays", "would_refuse",
                                                   "operation") if name in fields}}

    def _resume(self, place: _ID, record: dict[str, Any], offered: bool = False) -> dict[str, Any]:
        if record["state"] == "in_progress" or "stopped" in record["operation"]:
            raise _pending_error("stopped" in record["operation"])
        record.update(state="in_progress", attempt=record["attempt"] + 1, token=next(self.tokens), released=[], offered=offered)
        return {**record, "replayed": False, "step_seed": _step_seed(*place, record["fingerprint"])}

    def _pass_payment(self, parent: _ID, place: _ID, step: dict[str, Any], status: str | None) -> dict[str, Any] | None:
        """Is like _pass_order, for the step that pays."""
        record = self.records[parent]
        if (first := self.records.get(record.get("payment", place))) and not first.get("declined"):
            raise OncedError("invalid_request", "another step has already paid the order", retry="stop")
        if record["attempt"] > 1:
            if status == "paid" or record.keys() & {"canceled", "replaced"}:
                record["canceled"] = True
                self._add_step(parent, step)
                raise OncedError("payment_canceled", "The order was paid or requested again. This request has charged nothing.")
            if not status:
                return {"order": True, "token": record["token"], "within": "10s"}
            if status not in ("unpaid", "failed"):
                raise _guard_error("guard_in_progress", "order", stops=False)
        record["payment"] = place
        return None

    def _pass_order(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any] | None:
        """Returns a question about the order of a reserve, or applies its answer and raises the refusal, if any."""
        order, status = _order_id(fields), fields["pays"].pop("answer", {}).get("status")
        members = [other for other in self.records.values() if _order_id(other) == order and not other.get("declined")
                   and other.get("order_status") != "failed" and not self._is_idle(other)]
        settled, refusal = _judge_order(status or "unpaid", fields["pays"]["proof"], members)
        if fields.get("observe_guards"):
            fields.update({"would_refuse": refusal.code} if refusal else {})
            return None
        for member in members:
            member.update({"replaced": True} if "operation" in member else {})
        if not status:
            if order in self.orders or refusal and refusal.code == "guard_in_progress":
                raise (OncedError("request_in_progress", "the order is being looked up") if self.orders.get(order) == place
                       else _guard_error("guard_in_progress", "order", stops=False))
            self.orders[order] = place
            return {"order": True, "token": next(self.tokens), "within": "10s"}
        self.questions.pop(place, None)
        for member in settled:
            if status == "paid":
                member.update(state="completed", order_status="paid")
            elif member.get("order_status") == "paid":  # It keeps that status, because it has no response to replay.
                member["declined"] = True
            elif member["state"] == "completed":
                member["order_status"] = "failed"
            else:
                del self.records[member["tenant"], member["scope"], member["key"]]
        if refusal and refusal.code != "guard_already_done" and self.records.get(place) in members:
            raise self._refusal("outcome_unknown", self.records[place])
        if refusal:
            raise refusal
        return None

    def _pass_guards(self, old: dict[str, Any] | None, new: dict[str, Any], observes: bool) -> None:
        """Raises the refusal of a guard. An operation that may have had an effect can always continue under its guards."""
        if old and (_guards_in(old) or "labels" not in new):
            for name in _subject_of(new):
                del new[name]
            new.update(_subject_of(old))
            if self._may_have_had_effect(new):
                return
        others = (other for other in self.records.values() if other is not old) if _guards_in(new) else ()
        if refusal := _guard_refusal(new, others, self._is_idle):
            if not observes:
                raise refusal
            new["would_refuse"] = refusal.code

    def _finish(self, record: dict[str, Any], response: dict[str, Any]) -> None:
        record.update(state="completed", response={"headers": [], **response}, expires_at=_NEVER)
        record.pop("operation", None)
        if record.keys() & {"labels", "step", "pays"} and _declines(record["response"]) and not self._may_have_had_effect(record):
            record["declined"] = True
        elif _undid_steps(record):
            record["order_status"] = "failed"

    def _may_have_had_effect(self, record: dict[str, Any]) -> bool:
        """Reports whether an earlier attempt or a step of an operation may have had an effect."""
        seed = _step_seed(record["tenant"], record["scope"], record["key"], record["fingerprint"])
        steps = (self.records.get((record["tenant"], _STEP_SCOPE, _step_key(seed, name))) for name in record["steps"])
        return record["ran_before"] or any(step and not step.get("declined") for step in steps)

    def _is_idle(self, record: dict[str, Any]) -> bool:
        """Reports whether an operation with steps has stopped before it had any effect."""
        return (record["resumable"] and record["state"] == "unknown" and "operation" not in record
                and not self._may_have_had_effect(record))

    def _unstage(self, place: _ID, step: str | None) -> bool:
        """Reports whether an unknown outcome is staged, and removes it. A middleware can have extended the scope."""
        tenant, scope, key = place
        found = self.staged & {(tenant, name, key, step) for name in (scope, scope.removesuffix(_FUNCTION_SCOPE).rstrip())}
        self.staged -= found
        return bool(found)

    def _held(self, place: _ID, token: int) -> dict[str, Any]:
        record = self.records.get(place)
        if not record or record["token"] != token:
            raise OncedError("stale_token", "the token is not that of the current attempt")
        if record["state"] == "completed":
            raise self._refusal("already_completed", record)
        return record

    def _add_step(self, parent: _ID, step: dict[str, Any] | None) -> None:
        if step and step["name"] not in (names := self.records[parent]["steps"]):
            if len(names) == 64:
                raise OncedError("invalid_request", "an operation can have at most 64 steps", retry="stop")
            names.append(step["name"])

    def _check_steps(self, place: _ID, states: list[str], except_lookups: bool = False) -> None:
        """Raises an error if a step that must not run twice has one of the states."""
        seed = _step_seed(*place, self.records[place]["fingerprint"])
        for name in self.records[place]["steps"]:
            step = self.records.get((place[0], _STEP_SCOPE, _step_key(seed, name)))
            if step and step["on_lapse"] == "hold" and step["state"] in states and not (except_lookups and "lookup" in step):
                error = self._refusal("outcome_unknown" if step["state"] == "unknown" else "request_in_progress", step)
                raise OncedError(error.code, f"the step {name!r} is in the state {step['state']}", retry=error.retry)

    def _refusal(self, code: str, record: dict[str, Any]) -> OncedError:
        stays_unknown = code == "outcome_unknown" and "lookup" not in record and "pays" not in record
        return OncedError(code, f"the key has a record in the state {record['state']}", retry="stop" if stays_unknown else None,
                          record={name: copy.deepcopy(value) for name, value in record.items() if name != "response"})
