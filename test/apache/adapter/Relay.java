package adapter;

import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.function.Supplier;

/**
 * Replaces a test's principal builder, which Karst cannot run. It passes each plain connection on
 * to the broker, after authenticating as the user that the builder names.
 */
record Relay(int port, int brokerPort, Supplier<String> user) {
    private interface Work {
        void run() throws IOException;
    }

    Closeable open() throws IOException {
        var server = new ServerSocket(port, 50, InetAddress.getLoopbackAddress());
        inBackground(() -> {
            while (true) {
                Socket client = server.accept();
                inBackground(() -> serve(client));
            }
        });
        return server;
    }

    private void serve(Socket client) throws IOException {
        try (client; var broker = new Wire(brokerPort)) {
            client.setTcpNoDelay(true);
            broker.logIn(user.get());
            broker.socket.setSoTimeout(0);
            inBackground(() -> copy(client, broker.socket));
            copy(broker.socket, client);
        }
    }

    private static void copy(Socket from, Socket to) throws IOException {
        try (to) {
            from.getInputStream().transferTo(to.getOutputStream());
        }
    }

    private static void inBackground(Work work) {
        new Thread(() -> {
            try {
                work.run();
            } catch (IOException closed) {
                // Closing a socket is the way to end its threads.
            }
        }).start();
    }
}
