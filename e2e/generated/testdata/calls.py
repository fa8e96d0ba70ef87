"""The arguments are a node's URL, an API token, and the code of a conflict."""

import sys

import openapi_client as api

KEY, SCOPE = "a/b c+d%2F?#", "POST /a+b"
url, secret, conflict = sys.argv[1:]
client = api.ApiClient(api.Configuration(host=url, access_token=secret))
holder, reader, operator = api.HolderApi(client), api.ReaderApi(client), api.OperatorApi(client)
common = {"scope": SCOPE, "onced_cluster": api.NodeApi(client).cluster().cluster_id}
operator.gap_end(api.GapEndRequest(all=True))
response = api.Response(status=201, headers=[["A", "b"]], body="paid")


def reserve(key: str, body: api.Reserve) -> api.ReserveResult:
    return holder.reserve(key, body, **common)


def refusal() -> api.Problem:
    try:
        raise AssertionError(reserve(KEY, api.Reserve(fingerprint="other")))
    except api.ApiException as error:
        return error.data


# Reserve, complete, and replay.
body = api.Reserve(fingerprint="f", labels={"cart": "1"}, once_per=api.Guard(label="cart", name="buy"))
held = reserve(KEY, body)
assert held.outcome == "reserved" and held.key == KEY and held.token > 2**32, held
holder.complete(KEY, api.Complete(token=held.token, response=response), **common)
assert reserve(KEY, body).response.body == "paid"
assert reader.get(KEY, **common).scope == SCOPE

# Answer a lookup.
body = api.Reserve(fingerprint="f", timeout="10s", lookup=api.Lookup(by_account=True))
holder.complete("lost", api.Complete(token=reserve("lost", body).token, outcome="unknown"), **common)
holder.answer("lost", api.Answer(token=reserve("lost", body).question.token, outcome="executed", response=response), **common)
assert reserve("lost", body).outcome == "replayed"

# Pay orders.
for order in ["7"], ["shop", "7"]:
    key = "/".join(order)
    body = api.Reserve(fingerprint="f", timeout="10s", pays=api.Payment(order=order, proof=True))
    body.pays.answer = api.PaymentAnswer(token=reserve(key, body).question.token, status="unpaid")
    holder.complete(key, api.Complete(token=reserve(key, body).token, response=response), **common)
    assert reader.get(key, **common).labels["order"] == key

# A renew without a checkpoint keeps the earlier one, and a batch has results of several kinds.
token = reserve("job", api.Reserve(fingerprint="f", on_lapse="retry")).token
holder.renew("job", api.Renew(token=token, checkpoint={"at": "two"}), **common)
holder.renew("job", api.Renew.from_dict({"token": token}), **common)
results = holder.batch(api.Batch(operations=[
    api.Operation(op="complete", key="job", scope=SCOPE, token=token, outcome="unknown"),
    api.Operation(op="reserve", key="job", scope=SCOPE, fingerprint="f"),
    api.Operation(op="release", key="job", scope=SCOPE, token=token),
])).results
assert results[0].status == 200 and results[1].checkpoint["at"] == "two" and results[2].code == "stale_token", results

# Make the calls of operators.
assert operator.call_import(api.ImportRequest(items=operator.export().items)).outcomes[0] == "present"
assert len(reader.history("lost", **common).attempts) == 1
assert len(reader.search("lost").records) == 1
assert len(api.AdminApi(client).diagnosis().nodes) == 1

# Read errors.
assert refusal().code == conflict
common["onced_cluster"] = "another"
assert refusal().retry == "same_key"
