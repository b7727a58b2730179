import java.io.File;
import java.security.KeyStore;
import java.util.Arrays;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/** Prints each store with the subjects that Java trusts in it. */
public class Trusted {
    public static void main(String[] files) throws Exception {
        for (String file : files) {
            var factory = TrustManagerFactory.getInstance("PKIX");
            factory.init(KeyStore.getInstance(new File(file), "secret".toCharArray()));
            var trusted = ((X509TrustManager) factory.getTrustManagers()[0]).getAcceptedIssuers();
            var names = Arrays.stream(trusted).map(c -> c.getSubjectX500Principal().getName()).sorted();
            System.out.println(file + " " + String.join(" ", names.toList()));
        }
    }
}
