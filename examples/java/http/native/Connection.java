import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonInclude.Include;
import org.openapitools.client.ApiClient;
import org.openapitools.client.api.DefaultApi;

/** Sets up the client of the library native. */
final class Connection {
  static DefaultApi open(String url, String token) {
    var client = new ApiClient();
    client.updateBaseUri(url);
    client.setRequestInterceptor(request -> request.header("Authorization", "Bearer " + token));
    // Otherwise Jackson leaves the nulls of a document out.
    var nulls = JsonInclude.Value.construct(Include.NON_NULL, Include.ALWAYS);
    client.setObjectMapper(client.getObjectMapper().setDefaultPropertyInclusion(nulls));
    return new DefaultApi(client);
  }
}
