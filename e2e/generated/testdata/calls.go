// The arguments are a node's URL, an API token, and the code of a conflict.
package main

import (
	"context"
	"log"
	"net/http"
	"os"
	"strings"

	api "github.com/GIT_USER_ID/GIT_REPO_ID"
)

const oddKey, scope = "a/b c+d%2F?#", "POST /a+b"

func must[T any](result T, _ *http.Response, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return result
}

func equal(got, want any) {
	if got != want {
		log.Panicf("got %v, want %v", got, want)
	}
}

func main() {
	config := api.NewConfiguration()
	config.Servers = api.ServerConfigurations{{URL: os.Args[1]}}
	client := api.NewAPIClient(config)
	holder, reader, operator := client.HolderAPI, client.ReaderAPI, client.OperatorAPI
	ctx := context.WithValue(context.Background(), api.ContextAccessToken, os.Args[2])
	text, yes := api.PtrString, api.PtrBool(true)
	cluster := must(client.NodeAPI.Cluster(ctx).Execute()).ClusterId
	must(operator.GapEnd(ctx).GapEndRequest(api.GapEndRequest{All: yes}).Execute())
	response := &api.Response{Status: 201, Headers: [][]string{{"A", "b"}}, Body: text("paid")}
	reserve := func(key string, body api.Reserve) *api.ReserveResult {
		return must(holder.Reserve(ctx, key).Scope(scope).OncedCluster(cluster).Reserve(body).Execute())
	}
	complete := func(key string, body api.Complete) {
		must(holder.Complete(ctx, key).Scope(scope).OncedCluster(cluster).Complete(body).Execute())
	}

	// Reserve, complete, and replay.
	body := api.Reserve{Fingerprint: "f", OncePer: &api.Guard{Label: "cart", Name: text("buy")}}
	body.SetLabels(map[string]string{"cart": "1"})
	held := reserve(oddKey, body)
	equal(held.Outcome, "reserved")
	equal(held.GetKey(), oddKey)
	equal(held.GetToken() > 1<<32, true)
	complete(oddKey, api.Complete{Token: held.GetToken(), Response: response})
	equal(reserve(oddKey, body).Response.GetBody(), "paid")
	equal(must(reader.Get(ctx, oddKey).Scope(scope).Execute()).Scope, scope)

	// Answer a lookup.
	body = api.Reserve{Fingerprint: "f", Timeout: text("10s"), Lookup: &api.Lookup{ByAccount: yes}}
	complete("lost", api.Complete{Token: reserve("lost", body).GetToken(), Outcome: text("unknown")})
	answer := api.Answer{Token: reserve("lost", body).Question.Token, Outcome: "executed", Response: response}
	must(holder.Answer(ctx, "lost").Scope(scope).Answer(answer).Execute())
	equal(reserve("lost", body).Outcome, "replayed")

	// Pay orders.
	for _, order := range [][]string{{"7"}, {"shop", "7"}} {
		key := strings.Join(order, "/")
		body = api.Reserve{Fingerprint: "f", Timeout: text("10s"), Pays: &api.Payment{Order: order, Proof: yes}}
		body.Pays.Answer = &api.PaymentAnswer{Token: &reserve(key, body).Question.Token, Status: "unpaid"}
		complete(key, api.Complete{Token: reserve(key, body).GetToken(), Response: response})
		equal(must(reader.Get(ctx, key).Scope(scope).Execute()).GetLabels()["order"], key)
	}

	// A renew without a checkpoint keeps the earlier one, and a batch has results of several kinds.
	token := reserve("job", api.Reserve{Fingerprint: "f", OnLapse: text("retry")}).GetToken()
	must(holder.Renew(ctx, "job").Scope(scope).Renew(api.Renew{Token: token, Checkpoint: map[string]any{"at": "two"}}).Execute())
	must(holder.Renew(ctx, "job").Scope(scope).Renew(api.Renew{Token: token}).Execute())
	results := must(holder.Batch(ctx).Batch(api.Batch{Operations: []api.Operation{
		{Op: "complete", Key: "job", Scope: text(scope), Token: &token, Outcome: text("unknown")},
		{Op: "reserve", Key: "job", Scope: text(scope), Fingerprint: text("f")},
		{Op: "release", Key: "job", Scope: text(scope), Token: &token},
	}}).Execute()).Results
	equal(results[0].Status, int32(200))
	equal(results[1].Checkpoint.(map[string]any)["at"], "two")
	equal(results[2].GetCode(), "stale_token")

	// Make the calls of operators.
	items := must(operator.Export(ctx).Execute()).Items
	equal(must(operator.CallImport(ctx).ImportRequest(api.ImportRequest{Items: items}).Execute()).Outcomes[0], "present")
	equal(len(must(reader.History(ctx, "lost").Scope(scope).Execute()).Attempts), 1)
	equal(len(must(reader.Search(ctx).Id("lost").Execute()).Records), 1)
	equal(len(must(client.AdminAPI.Diagnosis(ctx).Execute()).Nodes), 1)

	// Read errors.
	refusal := func(cluster string) api.Problem {
		_, _, err := holder.Reserve(ctx, oddKey).Scope(scope).OncedCluster(cluster).Reserve(api.Reserve{Fingerprint: "other"}).Execute()
		return err.(*api.GenericOpenAPIError).Model().(api.Problem)
	}
	equal(refusal(cluster).Code, os.Args[3])
	equal(refusal("another").Retry, "same_key")
}
