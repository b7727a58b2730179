package adapter;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;

/** A line of OUT/results. The name is Class.method, or Class.method/N for the Nth set of parameters. */
record Result(Outcome outcome, String name, String detail) {
    enum Outcome {
        PASS,
        /** The test passed only because of a {@link Tolerance}. */
        TOLERATED,
        FAIL,
        /** Kafka's own build does not run the test either. */
        DISABLED,
        // These are the reasons to leave a test out. skips.txt explains them.
        INTERNALS, KAFKA_FAILS, CLIENT_RACE, DIFFERS;

        static final Set<Outcome> LEFT_OUT = EnumSet.of(INTERNALS, KAFKA_FAILS, CLIENT_RACE, DIFFERS);
    }

    static final Path OUT = Path.of(System.getenv("OUT"));
    private static final Path FILE = OUT.resolve("results");

    Result named(String other) {
        return new Result(outcome, other, detail);
    }

    @Override
    public String toString() {
        return outcome + " " + name + (detail.isEmpty() ? "" : ": " + detail.replaceAll("\\s+", " "));
    }

    /** Writes all results of a method together, because a resumed run omits every method that has a line. */
    static synchronized void save(List<Result> results) {
        try {
            Files.write(FILE, results.stream().map(Result::toString).toList(), StandardOpenOption.APPEND);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    static Set<String> finishedMethods() throws IOException {
        return Files.readAllLines(FILE).stream().map(line -> line.split("[ :/]")[1]).collect(Collectors.toSet());
    }
}
