package adapter;

import adapter.Result.Outcome;
import java.util.*;
import java.util.regex.Pattern;

/** The tests that skips.txt leaves out. It rejects a test without one of the four reasons. */
class Skips {
    private final Map<Pattern, Result> reasons = new LinkedHashMap<>();

    Skips(List<String> lines) {
        Result reason = null;
        for (String line : lines) {
            if (reason != null && line.startsWith(" ")) {
                reasons.put(Pattern.compile(line.strip()), reason);
            } else {
                reason = parseReason(line);
            }
        }
    }

    private static Result parseReason(String line) {
        for (Outcome outcome : Outcome.LEFT_OUT) {
            if (line.matches(outcome + ": \\S.*")) return new Result(outcome, "", line.split(": ", 2)[1]);
        }
        throw new IllegalArgumentException("skips.txt: expected one of " + Outcome.LEFT_OUT + " and why: " + line);
    }

    Optional<Result> find(String name) {
        return reasons.keySet().stream().filter(pattern -> pattern.matcher(name).matches())
            .findFirst().map(pattern -> reasons.get(pattern).named(name));
    }
}
