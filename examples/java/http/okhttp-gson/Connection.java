import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.ToNumberPolicy;
import com.google.gson.TypeAdapter;
import com.google.gson.stream.JsonReader;
import com.google.gson.stream.JsonWriter;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.OffsetDateTime;
import java.util.Map;
import okhttp3.RequestBody;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.JSON;
import org.openapitools.client.api.DefaultApi;

/** Sets up the client of the library okhttp-gson, so that documents and filters keep their nulls and integers. */
final class Connection extends ApiClient {
  private static final Gson REQUESTS = new GsonBuilder()
      .registerTypeAdapter(OffsetDateTime.class, new JSON.OffsetDateTimeTypeAdapter())
      .registerTypeHierarchyAdapter(Map.class, new MapWithNulls().nullSafe())
      .create();

  static DefaultApi open(String url, String token) {
    var client = new Connection().setBasePath(url);
    client.setBearerToken(token);
    // Otherwise Gson reads the integers of documents as floats.
    var gson = JSON.getGson().newBuilder().setObjectToNumberStrategy(ToNumberPolicy.LONG_OR_DOUBLE);
    JSON.setGson(gson.create());
    return new DefaultApi(client);
  }

  @Override
  public RequestBody serialize(Object body, String media) throws ApiException {
    return super.serialize(isJsonMime(media) ? REQUESTS.toJson(body).getBytes(StandardCharsets.UTF_8) : body, media);
  }

  /** Writes the nulls of a map. Those of a request's own fields mean "not set", and stay out. */
  private static final class MapWithNulls extends TypeAdapter<Map<?, ?>> {
    private final Gson gson = new GsonBuilder().serializeNulls().create();

    @Override
    public void write(JsonWriter out, Map<?, ?> map) throws IOException {
      out.jsonValue(gson.toJson(map, Map.class));
    }

    @Override
    public Map<?, ?> read(JsonReader in) {
      return gson.fromJson(in, Map.class);
    }
  }
}
