import org.openapitools.client.ApiClient;
import org.openapitools.client.model.Problem;

/** What is particular to the default library, which uses OkHttp and Gson. */
class Library {
  static ApiClient connect(String url, String token) {
    ApiClient client = new ApiClient().setBasePath(url);
    client.setBearerToken(token);
    return client;
  }

  static Problem problem(String body) throws Exception {
    return Problem.fromJson(body);
  }
}
