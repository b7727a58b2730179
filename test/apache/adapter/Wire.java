package adapter;

import java.io.Closeable;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.Base64;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslAuthenticateResponseData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;

/** One blocking connection to one broker. An Admin client could not be made to ask a certain broker. */
class Wire implements Closeable {
    final Socket socket;

    Wire(int port) throws IOException {
        socket = new Socket("127.0.0.1", port);
        socket.setTcpNoDelay(true);
        socket.setSoTimeout(40_000);
    }

    /** Authenticates with an unsigned OAuth token, which needs no stored user. */
    void logIn(String user) throws IOException {
        long now = System.currentTimeMillis() / 1000;
        String claims = "{\"sub\":\"%s\",\"iat\":%d,\"exp\":%d}".formatted(user, now, now + 3600);
        String message = "n,,\1auth=Bearer " + base64("{\"alg\":\"none\"}") + "." + base64(claims) + ".\1\1";
        ask(new SaslHandshakeRequestData().setMechanism("OAUTHBEARER"), 1);
        var request = new SaslAuthenticateRequestData().setAuthBytes(message.getBytes());
        SaslAuthenticateResponseData response = ask(request, 1);
        if (response.errorCode() != 0 || response.authBytes().length > 0) {
            throw new IOException("login of " + user + ": " + response);
        }
    }

    private static String base64(String text) {
        return Base64.getUrlEncoder().withoutPadding().encodeToString(text.getBytes());
    }

    @SuppressWarnings("unchecked")
    <T> T ask(ApiMessage request, int version) throws IOException {
        var header = new RequestHeader(ApiKeys.forId(request.apiKey()), (short) version, "adapter", 1);
        ByteBuffer body = RequestUtils.serialize(header.data(), header.headerVersion(), request, (short) version);
        ByteBuffer frame = ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body);
        socket.getOutputStream().write(frame.array());
        var in = new DataInputStream(socket.getInputStream());
        return (T) AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header).data();
    }

    @Override
    public void close() throws IOException {
        socket.close();
    }
}
