package adapter;

import java.io.IOException;
import java.io.PrintStream;
import java.lang.reflect.Method;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.*;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.platform.commons.annotation.Testable;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs the test methods of one version of Kafka that have no result yet, several at a time. */
public class Runner {
    /** A test method. Jobs that share a lock never run concurrently. */
    record Job(String name, Class<?> type, Method method, List<String> locks) { }

    /** How long a test may take for one set of parameters. */
    private static final Duration TIMEOUT = Duration.ofMinutes(4);
    private static final PrintStream CONSOLE = System.out;

    private final Skips skips;
    private final List<Job> queue = new ArrayList<>();
    private final Set<String> heldLocks = new HashSet<>();

    private Runner(Skips skips) {
        this.skips = skips;
    }

    /** The arguments are Kafka's version, the paths of classes.txt and skips.txt, and the filter. */
    public static void main(String[] args) throws Exception {
        var runner = new Runner(new Skips(lines(args[2])));
        runner.enqueue(args[0], lines(args[1]), Pattern.compile(args[3]));
        CONSOLE.println(runner.queue.size() + " methods of Kafka " + args[0] + " to run");
        System.setOut(Trial.router("setOut", System.err));
        System.setErr(Trial.router("setErr", System.err));
        Runtime.getRuntime().addShutdownHook(new Thread(() -> quit(1)));

        int jobs = Integer.parseInt(System.getenv("JOBS"));
        var workers = Stream.generate(() -> new Thread(runner::work)).limit(jobs).toList();
        workers.forEach(Thread::start);
        for (Thread worker : workers) worker.join();
        quit(0);
    }

    private static List<String> lines(String file) throws IOException {
        return Files.readAllLines(Path.of(file)).stream().filter(l -> !l.isBlank() && !l.startsWith("#")).toList();
    }

    /** The lock keeps tests that lose their brokers here from being recorded as failures. */
    private static void quit(int status) {
        synchronized (Result.class) {
            ProcessHandle.current().children().forEach(ProcessHandle::destroyForcibly);
            Runtime.getRuntime().halt(status);
        }
    }

    private void enqueue(String version, List<String> classes, Pattern filter) throws Exception {
        Set<String> finished = Result.finishedMethods();
        for (String line : classes) {
            var words = List.of(line.split("\\s+"));
            if (!words.get(0).equals(version)) continue;
            var type = Class.forName(words.get(1), false, Runner.class.getClassLoader());
            String shortName = type.getName().replaceAll(".*\\.", "").replace('$', '_');
            var locks = words.stream().skip(2).map(lock -> lock.equals("class") ? shortName : lock).toList();
            for (Method method : testsOf(type)) {
                String name = shortName + "." + method.getName();
                if (!filter.matcher(name).find() || finished.contains(name)) continue;
                skips.find(name).ifPresentOrElse(
                    skip -> Result.save(List.of(skip)), () -> queue.add(new Job(name, type, method, locks)));
            }
        }
        // Jobs with locks go first. At the end, they would leave the other workers idle.
        queue.sort(Comparator.comparing(job -> job.locks.isEmpty()));
    }

    /** In a class with cluster tests, the other tests use no broker, and so must not count. */
    private static List<Method> testsOf(Class<?> type) {
        var all = AnnotationSupport.findAnnotatedMethods(type, Testable.class, HierarchyTraversalMode.TOP_DOWN);
        var clusterTests = all.stream().filter(Runner::isClusterTest).toList();
        return clusterTests.isEmpty() ? all : clusterTests;
    }

    private static boolean isClusterTest(Method method) {
        return Stream.of(method.getAnnotations())
            .anyMatch(a -> a.annotationType().getSimpleName().matches("ClusterTests?|ClusterTemplate"));
    }

    private void work() {
        try {
            for (Job job = take(); job != null; job = take()) {
                run(job);
                unlock(job);
            }
        } catch (Throwable e) {
            e.printStackTrace(CONSOLE);
            quit(1);
        }
    }

    /** Waits for a job whose locks are free. Returns null when no job is left. */
    private synchronized Job take() throws InterruptedException {
        while (!queue.isEmpty()) {
            for (Job job : queue) {
                if (!Collections.disjoint(job.locks, heldLocks)) continue;
                queue.remove(job);
                heldLocks.addAll(job.locks);
                return job;
            }
            wait();
        }
        return null;
    }

    private synchronized void unlock(Job job) {
        heldLocks.removeAll(job.locks);
        notifyAll();
    }

    private void run(Job job) throws Exception {
        var trial = new Trial(job.name);
        var thread = new Thread(() -> execute(job, trial), job.name);
        thread.start();
        while (thread.isAlive() && trial.sinceLastResult().compareTo(TIMEOUT) < 0) thread.join(1000);
        if (thread.isAlive() || trial.results.isEmpty()) {
            var stuck = new Error("no result in time");
            stuck.setStackTrace(thread.getStackTrace());
            trial.record(job.name, job.name, stuck);
        }
        // A test that adds a shutdown hook fails so when the run is interrupted.
        if (trial.results.stream().noneMatch(r -> r.detail().contains("Shutdown in progress"))) {
            Result.save(trial.results.stream().map(r -> skips.find(r.name()).orElse(r)).toList());
        }
        thread.interrupt();
        trial.close();
    }

    private static void execute(Job job, Trial trial) {
        Trial.CURRENT.set(trial);
        var request = LauncherDiscoveryRequestBuilder.request()
            .selectors(DiscoverySelectors.selectMethod(job.type, job.method))
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "" + isClusterTest(job.method))
            // Kafka's harness reads a test's parameters from its display name.
            .configurationParameter("junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
            .build();
        // Kafka's own filter would drop the tests that it marks as flaky.
        var config = LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build();
        LauncherFactory.create(config).execute(request, trial);
    }
}
