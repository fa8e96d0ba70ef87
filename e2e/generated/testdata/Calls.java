import java.util.List;
import java.util.Map;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.*;
import org.openapitools.client.model.*;

/** The arguments are a node's URL, an API token, and the code of a conflict. */
class Calls {
  static final String KEY = "a/b c+d%2F?#";
  static final String SCOPE = "POST /a+b";
  static HolderApi holder;
  static String cluster;

  static ReserveResult reserve(String key, Reserve body) throws ApiException {
    return holder.reserve(key, body, null, SCOPE, null, null, cluster);
  }

  static void complete(String key, Complete body) throws ApiException {
    holder.complete(key, body, null, SCOPE, null, null, cluster);
  }

  static Problem refusal() throws Exception {
    try {
      throw new AssertionError(reserve(KEY, new Reserve().fingerprint("other")));
    } catch (ApiException e) {
      return Library.problem(e.getResponseBody());
    }
  }

  static void equal(Object got, Object want) {
    assert want.equals(got) : "got " + got + ", want " + want;
  }

  public static void main(String[] args) throws Exception {
    var client = Library.connect(args[0], args[1]);
    var reader = new ReaderApi(client);
    var operator = new OperatorApi(client);
    holder = new HolderApi(client);
    cluster = new NodeApi(client).cluster(null, null, null).getClusterId();
    operator.gapEnd(new GapEndRequest().all(true), null, cluster);
    var response = new Response().status(201).addHeadersItem(List.of("A", "b")).body("paid");

    // Reserve, complete, and replay.
    var body = new Reserve().fingerprint("f").putLabelsItem("cart", "1").oncePer(new Guard().label("cart").name("buy"));
    var held = reserve(KEY, body);
    equal(held.getOutcome(), "reserved");
    equal(held.getKey(), KEY);
    assert held.getToken() > 1L << 32;
    complete(KEY, new Complete().token(held.getToken()).response(response));
    equal(reserve(KEY, body).getResponse().getBody(), "paid");
    equal(reader.get(KEY, null, null, SCOPE, null, null, cluster).getScope(), SCOPE);

    // Answer a lookup.
    body = new Reserve().fingerprint("f").timeout("10s").lookup(new Lookup().byAccount(true));
    complete("lost", new Complete().token(reserve("lost", body).getToken()).outcome(Complete.OutcomeEnum.UNKNOWN));
    var answer = new Answer().token(reserve("lost", body).getQuestion().getToken());
    holder.answer("lost", answer.outcome(Answer.OutcomeEnum.EXECUTED).response(response), SCOPE, null, null, cluster);
    equal(reserve("lost", body).getOutcome(), "replayed");

    // Pay orders.
    for (var order : List.of(List.of("7"), List.of("shop", "7"))) {
      var key = String.join("/", order);
      var pays = new Payment().order(order).proof(true);
      body = new Reserve().fingerprint("f").timeout("10s").pays(pays);
      pays.answer(new PaymentAnswer().token(reserve(key,
              body).getQuestion().getToken()).status(PaymentAnswer.StatusEnum.UNPAID));
      complete(key, new Complete().token(reserve(key, body).getToken()).response(response));
      equal(reader.get(key, null, null, SCOPE, null, null, cluster).getLabels().get("order"), key);
    }

    // A renew without a checkpoint keeps the earlier one, and a batch has results of several kinds.
    long token = reserve("job", new Reserve().fingerprint("f").onLapse(Reserve.OnLapseEnum.RETRY)).getToken();
    holder.renew("job", new Renew().token(token).checkpoint(Map.of("at", "two")), SCOPE, null, null, cluster);
    holder.renew("job", new Renew().token(token), SCOPE, null, null, cluster);
    var results = holder.batch(new Batch().operations(List.of(
        new Operation().op(Operation.OpEnum.COMPLETE).key("job").scope(SCOPE).token(token)
                .outcome(Operation.OutcomeEnum.UNKNOWN),
        new Operation().op(Operation.OpEnum.RESERVE).key("job").scope(SCOPE).fingerprint("f"),
        new Operation().op(Operation.OpEnum.RELEASE).key("job").scope(SCOPE).token(token))), null, null,
                cluster).getResults();
    equal(results.get(0).getStatus(), 200);
    equal(((Map<?, ?>) results.get(1).getCheckpoint()).get("at"), "two");
    equal(results.get(2).getCode(), "stale_token");

    // Make the calls of operators.
    var items = operator.export(null, null, cluster).getItems();
    equal(operator.callImport(new ImportRequest().items(items), null, cluster).getOutcomes().get(0), "present");
    equal(reader.history("lost", SCOPE, null, null, cluster).getAttempts().size(), 1);
    equal(reader.search("lost", null, null, null, null, null, null, cluster).getRecords().size(), 1);
    equal(new AdminApi(client).diagnosis(null, null, cluster).getNodes().size(), 1);

    // Read errors.
    equal(refusal().getCode(), args[2]);
    cluster = "another";
    equal(refusal().getRetry(), "same_key");
  }
}
