package io.github.onced;

import com.fasterxml.jackson.annotation.JsonAutoDetect;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonUnwrapped;
import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationConfig;
import com.fasterxml.jackson.databind.annotation.JsonSerialize;
import com.fasterxml.jackson.databind.introspect.Annotated;
import com.fasterxml.jackson.databind.introspect.AnnotatedMember;
import com.fasterxml.jackson.databind.introspect.BasicBeanDescription;
import com.fasterxml.jackson.databind.introspect.BasicClassIntrospector;
import com.fasterxml.jackson.databind.introspect.JacksonAnnotationIntrospector;
import com.fasterxml.jackson.databind.introspect.POJOPropertyBuilder;
import java.lang.annotation.Annotation;

/**
 * Covers the values that a request hides from its JSON, and so from its fingerprint, whose rule cannot change. The tag
 * is stored at the end of the record's owner (docs/internals/fingerprints.md#tags).
 */
final class Tags {
    /** Other languages have another mark. They cannot compute these tags, so a comparison would refuse retries. */
    static final String MARK = "^";

    private static final ObjectMapper MAPPER = Json.MAPPER.copy();
    private static final Fingerprint REVEALING = new Fingerprint(
            MAPPER.setConfig(MAPPER.getSerializationConfig().with(new Annotations()).with(new Fields())));

    private Tags() { }

    /** Returns the tag of a request, or "" if its fingerprint misses nothing. */
    static String of(Object request, String fingerprint) {
        try {
            String whole = REVEALING.compute(request);
            return whole.equals(fingerprint) ? "" : MARK + whole.substring(3, 25);
        } catch (IllegalArgumentException e) {
            Onced.LOG.log(System.Logger.Level.WARNING, "hidden fields cannot be compared", e);
            return "";
        }
    }

    /** Reports whether a type is plain data. The fields of other classes can be caches, which differ in a retry. */
    private static boolean isValue(JavaType type) {
        return type.getContentType() != null ? isValue(type.getContentType())
                : type.isRecordType() || type.getRawClass().getPackageName().startsWith("java.");
    }

    /** Skips the annotations that hide or mask a value. Those that say to ignore it still apply. */
    @SuppressWarnings("serial")
    private static final class Annotations extends JacksonAnnotationIntrospector {
        @Override
        protected <A extends Annotation> A _findAnnotation(Annotated target, Class<A> kind) {
            A found = target.getAnnotation(kind);
            boolean hides = found instanceof JsonAutoDetect
                    || found instanceof JsonUnwrapped // Of two members with one name, only the last would count.
                    || (found instanceof JsonSerialize && isValue(target.getType()))
                    || (found instanceof JsonValue && ((AnnotatedMember) target).getDeclaringClass().isRecord())
                    || (found instanceof JsonIgnoreProperties ignored && ignored.allowSetters());
            return hides ? null : found;
        }

        @Override
        public JsonProperty.Access findPropertyAccess(Annotated target) {
            return null;
        }

        /** Includes an empty write-only field, because a request without a tag would match any value. */
        @Override
        public JsonInclude.Value findPropertyInclusion(Annotated target) {
            return super.findPropertyAccess(target) == JsonProperty.Access.WRITE_ONLY
                    ? JsonInclude.Value.construct(JsonInclude.Include.ALWAYS, null)
                    : super.findPropertyInclusion(target);
        }
    }

    /** Reads a field instead of its getter, which can mask it. */
    @SuppressWarnings("serial")
    private static final class Fields extends BasicClassIntrospector {
        @Override
        public BasicBeanDescription forSerialization(SerializationConfig config, JavaType type, MixInResolver mixIns) {
            var bean = super.forSerialization(config, type, mixIns);
            bean.findProperties().replaceAll(p -> new POJOPropertyBuilder((POJOPropertyBuilder) p, p.getFullName()) {
                @Override
                public AnnotatedMember getAccessor() {
                    return hasField() && isValue(getField().getType())
                            ? getField().withAnnotations(p.getAccessor().getAllAnnotations()) : p.getAccessor();
                }
            });
            return bean;
        }
    }
}
