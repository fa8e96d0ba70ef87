import org.openapitools.client.ApiClient;
import org.openapitools.client.model.Problem;

/** What is particular to the library "native", which uses the JDK's HTTP client and Jackson. */
class Library {
  static ApiClient connect(String url, String token) {
    ApiClient client = new ApiClient();
    client.updateBaseUri(url);
    return client.setRequestInterceptor(request -> request.header("Authorization", "Bearer " + token));
  }

  static Problem problem(String body) throws Exception {
    return new ApiClient().getObjectMapper().readValue(body, Problem.class);
  }
}
