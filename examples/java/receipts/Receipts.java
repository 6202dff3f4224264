import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.dataformat.cbor.databind.CBORMapper;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.MessageDigest;
import java.security.Signature;
import java.security.spec.X509EncodedKeySpec;
import java.util.Arrays;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;

/** Checks a receipt with Jackson and the JDK. docs/internals/format/proof.md describes its parts. */
final class Receipts {
  private static final CBORMapper CBOR = new CBORMapper();
  private static final Base64.Decoder BASE64 = Base64.getDecoder();
  // The beginning of an Ed25519 key in DER (RFC 8410).
  private static final String KEY_PREFIX = "302a300506032b6570032100";
  // Positions in a leaf.
  private static final int KIND = 1;
  private static final int SEQ = 2;
  private static final int KEY = 4;
  private static final int COMMITMENT = 12;

  /** Proves that the log {@code origin} has a record with this key, and returns its document. */
  static JsonNode check(byte[] bytes, String verifierKey, String origin, String key)
      throws IOException, GeneralSecurityException {
    var receipt = CBOR.readTree(bytes);
    var leafBytes = receipt.required("leaf").binaryValue();
    var body = receipt.required("body").binaryValue();
    var salt = receipt.required("salt").binaryValue();
    var leaf = CBOR.readTree(leafBytes);
    require(leaf.get(KIND).asInt() == 1 && Arrays.equals(leaf.get(KEY).binaryValue(), key.getBytes(UTF_8)), "key");
    var commitment = sha256("blockdb/body/v1\n".getBytes(UTF_8), salt, body);
    require(salt.length == 16 && Arrays.equals(commitment, leaf.get(COMMITMENT).binaryValue()), "document");

    // Empty lines separate the path, the checkpoint and its signatures.
    var parts = receipt.required("proof").asText().split("\n\n");
    var checkpoint = parts[1].split("\n");
    require(checkpoint[0].equals(origin), "origin");
    require(isSigned(parts[1] + "\n", parts[2], verifierKey), "signature");
    var path = parts[0].lines().skip(2).map(BASE64::decode).toList();
    var root = root(sha256(new byte[] {0}, leafBytes), leaf.get(SEQ).asLong(), Long.parseLong(checkpoint[1]), path);
    require(Arrays.equals(root, BASE64.decode(checkpoint[2])), "path");
    return CBOR.readTree(body);
  }

  /** Whether one of the signatures of a C2SP signed note is that of the key. */
  private static boolean isSigned(String text, String signatures, String verifierKey) throws GeneralSecurityException {
    var typeAndKey = BASE64.decode(verifierKey.split("\\+", 3)[2]);
    var der = HexFormat.of().parseHex(KEY_PREFIX + HexFormat.of().formatHex(typeAndKey, 1, 33));
    var name = text.substring(0, text.indexOf('\n') + 1);
    var keyId = sha256(name.getBytes(UTF_8), typeAndKey);
    for (var line : signatures.split("\n")) {
      var idAndSignature = BASE64.decode(line.substring(line.lastIndexOf(' ') + 1));
      if (Arrays.equals(idAndSignature, 0, 4, keyId, 0, 4)) {
        var verifier = Signature.getInstance("Ed25519");
        verifier.initVerify(KeyFactory.getInstance("Ed25519").generatePublic(new X509EncodedKeySpec(der)));
        verifier.update(text.getBytes(UTF_8));
        return verifier.verify(idAndSignature, 4, idAndSignature.length - 4);
      }
    }
    return false;
  }

  /** The root of a tree of {@code size} leaves, from the path of one leaf (RFC 9162, section 2.1.3.1). */
  private static byte[] root(byte[] hash, long index, long size, List<byte[]> path) throws GeneralSecurityException {
    require(0 <= index && index < size && path.isEmpty() == (size == 1), "path");
    if (size == 1) {
      return hash;
    }
    var leftSize = Long.highestOneBit(size - 1);
    var sibling = path.getLast();
    var below = path.subList(0, path.size() - 1);
    return index < leftSize
        ? sha256(new byte[] {1}, root(hash, index, leftSize, below), sibling)
        : sha256(new byte[] {1}, sibling, root(hash, index - leftSize, size - leftSize, below));
  }

  private static byte[] sha256(byte[]... parts) throws GeneralSecurityException {
    var digest = MessageDigest.getInstance("SHA-256");
    Arrays.stream(parts).forEach(digest::update);
    return digest.digest();
  }

  private static void require(boolean isValid, String part) throws GeneralSecurityException {
    if (!isValid) {
      throw new GeneralSecurityException("the receipt has a wrong " + part);
    }
  }
}
