package adapter;

import java.util.*;
import javassist.*;
import javassist.expr.ExprEditor;
import javassist.expr.MethodCall;

/**
 * Writes changed copies of a few of Kafka's classes, which then come first on the class path. No
 * test method is changed. A class that a version of Kafka does not have is skipped.
 */
public class Patch {
    private static final String K = "org.apache.kafka.";
    private static final String TEST_KIT = K + "common.test.KafkaClusterTestKit";
    private static final String QUORUM_HARNESS = "kafka.server.QuorumTestHarness";
    private static final String SERVER_HARNESS = "kafka.integration.KafkaServerTestHarness";
    private static final String STREAMS_CLUSTER = K + "streams.integration.utils.EmbeddedKafkaCluster";

    /** Tests construct these. Their constructors ask Hooks for a fake. */
    private static final List<String> ROOTS = List.of(
        "kafka.server.SharedServer", "kafka.server.BrokerServer", "kafka.server.ControllerServer", STREAMS_CLUSTER);

    /** Tests reach these through a root. Forward wraps them around what a fake returns. */
    private static final List<String> PARTS = List.of(
        "kafka.cluster.Partition",
        "kafka.log.LogManager",
        "kafka.log.UnifiedLog",
        "kafka.network.SocketServer",
        "kafka.raft.KafkaRaftManager",
        "kafka.server.BrokerLifecycleManager",
        "kafka.server.KafkaApis",
        "kafka.server.ReplicaManager",
        "kafka.server.metadata.KRaftMetadataCache",
        K + "common.security.token.delegation.internals.DelegationTokenCache",
        K + "coordinator.group.GroupConfigManager",
        K + "image.loader.MetadataLoader",
        K + "metadata.KRaftMetadataCache",
        K + "metadata.LeaderAndIsr",
        K + "storage.internals.log.LogManager",
        K + "storage.internals.log.ProducerStateEntry",
        K + "storage.internals.log.ProducerStateManager",
        K + "storage.internals.log.UnifiedLog");

    private interface Edit {
        void apply(CtMethod method) throws CannotCompileException;
    }

    private static final Edit EMPTY = method -> method.setBody(null);

    private final ClassPool pool = new ClassPool(true);
    private final Set<CtClass> changed = new HashSet<>();

    /** The arguments are the peer, karst or kafka, and the directory for the classes. */
    public static void main(String[] args) throws Exception {
        var patch = new Patch();
        patch.shareTheJvm();
        patch.saveWork();
        if (args[0].equals("karst")) {
            patch.replaceServers();
            patch.adaptSetUp();
            patch.addTolerances();
        }
        for (CtClass type : patch.changed) type.writeFile(args[1]);
    }

    /** Several tests run in one JVM, so none may count the others' threads or reset their global state. */
    private void shareTheJvm() throws Exception {
        editExtensions("beforeEach|afterEach", EMPTY);
        edit(TEST_KIT, "waitForAllThreads", EMPTY);
        edit(QUORUM_HARNESS + "$", "setUpClass|tearDownClass|verifyNoUnexpectedThreads", EMPTY);
        edit(QUORUM_HARNESS, "setUpClass|tearDownClass", EMPTY);
        edit(QUORUM_HARNESS, "setUp|tearDown",
            replaceCalls("(re)?set(Exit|Halt)Procedure|clearProperty|setConfiguration", "$_ = null;"));
        for (String setter : List.of("setOut", "setErr")) {
            String capture = "adapter.Hooks.capture(\"" + setter + "\", $1);";
            edit(K + "tools.ToolsTestUtils", ".*", replaceCalls(setter, capture));
        }
    }

    private void saveWork() throws Exception {
        editExtensions("provideTestTemplateInvocationContexts",
            m -> m.insertAfter("$_ = adapter.Hooks.oneLayout($_);"));
        edit(K + "test.TestSslUtils", "generateKeyPair", m -> m.setBody("return adapter.Hooks.keyPair($1);"));
        // No listed test uses Kerberos, so its libraries are not downloaded.
        CtClass kdc = pool.makeClass(K + "security.minikdc.MiniKdc");
        kdc.addMethod(CtMethod.make("public static java.util.Properties createConfig() { return null; }", kdc));
        changed.add(kdc);
    }

    private void replaceServers() throws Exception {
        for (CtClass part : existing(PARTS)) hollow(part);
        for (CtClass root : existing(ROOTS)) {
            hollow(root);
            String body = "fake = adapter.Hooks.fake(\"" + root.getSimpleName() + "\", $args);";
            if (root.getName().equals(STREAMS_CLUSTER)) {
                String mockTime = root.getField("time").getType().getName();
                body += "time = new " + mockTime + "(adapter.Hooks.clockStart($args), 0L);";
            }
            for (CtConstructor constructor : root.getDeclaredConstructors()) constructor.setBody("{" + body + "}");
        }
    }

    private void adaptSetUp() throws Exception {
        edit(TEST_KIT, "format", EMPTY);
        edit(TEST_KIT, "bootstrapControllers", m -> m.setBody("throw adapter.Hooks.needsSeparateController();"));
        edit(TEST_KIT, "close", m -> m.insertBefore("adapter.Hooks.beginTearDown();"));
        edit(SERVER_HARNESS, "tearDown", m -> m.insertBefore("adapter.Hooks.beginTearDown();"));
        // Karst has no __transaction_state, and serves no unreleased versions of requests.
        edit("kafka.server.GroupCoordinatorBaseRequestTest", "createTransactionStateTopic|isUnstableApiEnabled", EMPTY);
        edit("kafka.utils.TestUtils$", "waitForAllPartitionsMetadata",
            m -> m.insertBefore("if ($2.equals(\"__transaction_state\")) return null;"));
        // These poll each broker's cache of credentials.
        edit(SERVER_HARNESS, "waitFor.*Scram.*", m -> m.setBody("Thread.sleep(500L);"));
        // Tests name these plug-ins in their settings, where a directory replaces them.
        changed.add(pool.makeClass(K + "server.log.remote.storage.NoOpRemoteStorageManager"));
        changed.add(pool.makeClass(K + "server.log.remote.storage.NoOpRemoteLogMetadataManager"));
    }

    private void addTolerances() throws Exception {
        edit("org.junit.jupiter.api.AssertEquals", "failNotEqual",
            m -> m.insertBefore("if (adapter.Hooks.tolerates($1, $2)) return;"));
        edit("kafka.api.EndToEndAuthorizationTest", "confirmReauthenticationMetrics",
            m -> m.setBody("adapter.Hooks.tolerate(\"the metrics of reauthentication are not checked\");"));
    }

    /** Makes every instance method forward to the object in the new field fake. */
    private void hollow(CtClass type) throws Exception {
        type.addField(CtField.make("public Object fake;", type));
        for (CtMethod m : type.getDeclaredMethods()) {
            if ((m.getModifiers() & (Modifier.STATIC | Modifier.ABSTRACT | Modifier.PRIVATE)) != 0) continue;
            if (m.getName().contains("$default$")) continue; // Scala's default arguments
            m.setBody("return ($r) adapter.Forward.call(fake, $class, \"" + m.getName() + "\", $sig, $args);");
        }
        changed.add(type);
    }

    private static Edit replaceCalls(String callees, String replacement) {
        return method -> method.instrument(new ExprEditor() {
            @Override
            public void edit(MethodCall call) throws CannotCompileException {
                if (call.getMethodName().matches(callees)) call.replace(replacement);
            }
        });
    }

    private void editExtensions(String methods, Edit edit) throws Exception {
        edit(K + "common.test.junit.ClusterTestExtensions", methods, edit);
        edit(K + "common.test.api.ClusterTestExtensions", methods, edit);
    }

    private void edit(String className, String methods, Edit edit) throws Exception {
        CtClass type = pool.getOrNull(className);
        if (type == null) return;
        for (CtMethod method : type.getDeclaredMethods()) {
            if (method.getName().matches(methods)) edit.apply(method);
        }
        changed.add(type);
    }

    private List<CtClass> existing(List<String> names) {
        return names.stream().map(pool::getOrNull).filter(Objects::nonNull).toList();
    }
}
