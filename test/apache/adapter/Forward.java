package adapter;

import java.lang.reflect.*;
import java.util.*;
import java.util.stream.Stream;
import org.apache.kafka.common.metrics.Metrics;
import org.objenesis.ObjenesisHelper;
import scala.jdk.javaapi.CollectionConverters;

/**
 * Passes a call on one of Kafka's objects to the fake's public method of the same name. Kafka's
 * types change between versions, so a fake returns plain values, which are converted here.
 */
public class Forward {
    public static Object call(Object fake, Class<?> owner, String name, Class<?>[] types, Object[] args)
            throws Throwable {
        return call(fake, owner.getDeclaredMethod(name, types), args);
    }

    /** A fake's method may leave out trailing parameters. The one that takes the most is called. */
    private static Object call(Object fake, Method asked, Object[] args) throws Throwable {
        String name = asked.getName();
        Method best = Stream.ofNullable(fake).flatMap(s -> Stream.of(s.getClass().getMethods()))
            .filter(method -> method.getName().equals(name) && accepts(method, args))
            .max(Comparator.comparing(Method::getParameterCount))
            .orElseThrow(() -> Trial.current().needsInternals(asked.getDeclaringClass().getSimpleName() + "." + name));
        try {
            Object value = best.invoke(fake, Arrays.copyOf(args, best.getParameterCount()));
            return convert(value, asked.getGenericReturnType());
        } catch (InvocationTargetException e) {
            throw e.getCause();
        }
    }

    private static boolean accepts(Method method, Object[] args) {
        Class<?>[] types = method.getParameterTypes();
        if (types.length > args.length) return false;
        for (int i = 0; i < types.length; i++) {
            if (args[i] != null && !types[i].isInstance(args[i])) return false;
        }
        return true;
    }

    /** A null becomes an empty option. A value with no other conversion becomes the fake of a new object. */
    static Object convert(Object value, Type wanted) throws ReflectiveOperationException {
        Class<?> type = (Class<?>) (wanted instanceof ParameterizedType p ? p.getRawType() : wanted);
        Type element = wanted instanceof ParameterizedType p ? p.getActualTypeArguments()[0] : Object.class;
        if (type == Optional.class) return Optional.ofNullable(convert(value, element));
        if (type == scala.Option.class) return scala.Option.apply(convert(value, element));
        if (value == null || type.isPrimitive() || type.isInstance(value)) return value;
        if (value instanceof Collection<?> all) {
            if (type == Set.class) return new LinkedHashSet<>(all);
            var list = CollectionConverters.asScala(all).toList();
            return type.isInstance(list) ? list : list.toSet();
        }
        if (type.isEnum()) return type.getField((String) value).get(null);
        if (value instanceof Map) return type.getConstructor(Map.class).newInstance(value);
        if (value instanceof Long) return type.getConstructor(long.class).newInstance(value);
        if (type.getSimpleName().equals("Plugin")) {
            return type.getMethod("wrapInstance", Object.class, Metrics.class, String.class)
                .invoke(null, convert(value, element), null, "");
        }
        if (type.isInterface()) {
            return Proxy.newProxyInstance(Forward.class.getClassLoader(), new Class<?>[] {type},
                (proxy, method, args) -> call(value, method, args == null ? new Object[0] : args));
        }
        Object shell = ObjenesisHelper.newInstance(type);
        type.getField("fake").set(shell, value);
        return shell;
    }
}
