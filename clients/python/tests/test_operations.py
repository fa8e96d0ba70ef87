"""Runs the shared vectors for once with each client: real and in memory, and for asyncio."""

import asyncio
import json
import logging
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor

import support
from support import onced

VECTORS, GUARDS, REQUESTS, ORDERS = (
    json.loads((support.TESTS.parents[1] / "vectors" / name).read_text(encoding="utf-8"))
    for name in ("operations.json", "guards.json", "requests.json", "orders.json"))
QUIET = logging.Logger("quiet", logging.CRITICAL)


class Failure(Exception):
    pass


def act(action):
    if "throws" in action:
        raise onced.NotExecuted() if action["throws"] == "not_executed" else Failure()
    return onced.NOT_FOUND if action.get("not_found") else action.get("returns")


def outcome_of(error):
    names = {Failure: "failure", onced.NotExecuted: "not_executed"}
    return {"error": names.get(type(error)) or getattr(error, "code", repr(error))}


class Case:
    """Runs one case. It is asynchronous for both kinds of clients; with a synchronous one, it never has to wait."""

    def __init__(self, client):
        self.client, self.key = client, uuid.uuid4().hex
        self.is_async = isinstance(client, onced.AsyncClient)
        self.in_memory = isinstance(client, (onced.MemoryClient, onced.AsyncMemoryClient))
        self.checks = []  # of (got, want)
        self.step_keys = set()  # of (account and key of the call, name, key)

    def function(self, work):
        """Returns an asynchronous function as the client needs it."""
        return work if self.is_async else lambda *arguments: finish(work(*arguments))

    async def check(self, call, want):
        """Notes the result of a call. Returns its error, or None."""
        try:
            got, error = {"result": await call() if self.is_async else call()}, None
        except Exception as raised:
            got, error = outcome_of(raised), raised
        if "retry" in want:
            got["retry"] = getattr(error, "retry", None)
        self.checks.append(({"error": "any"} if error and want == {"error": "any"} else got, want))
        return error

    def check_record(self, record, want):
        response = record["response"]
        headers = {name.lower(): value for name, value in response["headers"]}
        stored = {"status": response["status"], "type": headers.get("content-type"), "outcome": headers.get("onced-outcome"),
                  "json": json.loads(response["body"])}
        self.checks.append(({name: stored if name == "response" else record.get(name) for name in want}, want))

    def pays(self, spec, asks):
        async def lookup(_order):
            asks.add("order")
            return act(spec["lookup"])

        name = {"name": self.key + spec["name"]} if "name" in spec else {}
        return onced.Pays(**{"order": self.key, **spec, **name, "lookup": self.function(lookup)})

    def options(self, spec, name, caller, asks):
        async def lookup(question):
            asks.add(name)
            self.checks.append((question.account, caller[0]))
            self.step_keys.add((caller, name, question.key))
            return act(spec["lookup"])

        options = {name: spec[name] for name in ("on_lapse", "labels", "once_per", "one_at_a_time") if name in spec}
        for option in "once_per", "one_at_a_time":
            if isinstance(spec.get(option), dict) and "name" in spec[option]:
                options[option] = onced.Guard(**{**spec[option], "name": self.key + spec[option]["name"]})
        if declined := spec.get("declined"):
            options["declined"] = lambda result: act(declined) if "throws" in declined else result == declined["equals"]
        if "pays" in spec:
            options["pays"] = self.pays(spec["pays"], asks)
        if "timeout" in spec:
            options["timeout"] = {"1s": 1, "1h": 3600}[spec["timeout"]]
        return {**options, "lookup": self.function(lookup)} if "lookup" in spec else options

    async def step(self, operation, spec, caller, runs, asks):
        async def work(step):
            runs.append(spec["name"])
            self.step_keys.add((caller, spec["name"], step.key))
            return act(spec["does"])

        take, options = operation.astep if self.is_async else operation.step, self.options(spec, spec["name"], caller, asks)
        error = await self.check(lambda: take(spec["name"], self.function(work), **options), spec["expect"])
        if error and not spec.get("catch"):
            raise error

    async def call(self, spec):
        runs, asks, account = [], set(), spec.get("account")
        key, target = self.key + spec.get("key", ""), {"scope": spec.get("scope", "")}
        if account is not None:
            target["account"] = account

        async def work(operation=None):
            runs.append("operation")
            if "during" in spec:
                await self.call(spec["during"])
            for step in spec.get("steps", ()):
                await self.step(operation, step, (account, key), runs, asks)
            return act(spec["does"])

        if spec.get("pause") and not self.in_memory:
            time.sleep(VECTORS["pause_ms"] / 1000)
        if "stage" in spec:
            self.client.stage_unknown(key, **target, **spec["stage"])
        options = {**target, **self.options(spec, "operation", (account, key), asks), "steps": "steps" in spec}
        await self.check(lambda: self.client.once(key, self.function(work), spec.get("request"), **options),
                         spec["expect"])
        self.checks += [(runs, spec["runs"]), (asks, set(spec["asks"]))]
        if "record" in spec and not self.in_memory:
            self.check_record(await self.client.get(key) if self.is_async else self.client.get(key), spec["record"])

    def run(self, case):
        for spec in case["calls"]:
            (asyncio.run if self.is_async else finish)(self.call(spec))
        keys = {(caller, name, key) for caller, name, key in self.step_keys if name != "operation"}
        self.checks += [(len({entry[:2] for entry in keys}), len(keys)), (len({entry[2] for entry in keys}), len(keys))]
        return self.checks


def finish(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a synchronous case has waited")


class Cases:
    def run_cases(self, kind, *clients):
        cases = [(client, case) for case in self.cases if case.get("only", kind) == kind for client in clients]
        with ThreadPoolExecutor(len(cases)) as pool:
            results = list(pool.map(lambda pair: Case(pair[0]).run(pair[1]), cases))
        for (client, case), checks in zip(cases, results, strict=True):
            with self.subTest(case["name"], client=type(client).__name__):
                self.assertEqual([got for got, _ in checks], [want for _, want in checks])

    def test_in_memory(self):
        self.run_cases("memory", onced.MemoryClient(log=QUIET), onced.AsyncMemoryClient(log=QUIET))

    def test_with_node(self):
        node = support.Node()
        self.addCleanup(node.stop)
        self.run_cases("node", onced.Client(node.url, log=QUIET), onced.AsyncClient(node.url, log=QUIET))


class Guards(Cases, unittest.TestCase):
    cases = GUARDS["cases"] + ORDERS["cases"]


class Vectors(Cases, unittest.TestCase):
    cases = VECTORS["cases"] + REQUESTS["cases"]

    def test_step_keys(self):
        module = onced._memory if support.MODULES else onced
        for case in VECTORS["step_keys"]:
            seed = module._step_seed(case["tenant"], case["scope"], case["key"], case["fingerprint"])
            self.assertEqual((seed, module._step_key(seed, case["step"])), (case["step_seed"], case["step_key"]))


if __name__ == "__main__":
    unittest.main()
