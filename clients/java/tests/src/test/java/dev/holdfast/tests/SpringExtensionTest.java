package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.holdfast.Holdfast;
import dev.holdfast.WriteOptions;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;

/** Two classes with the same Spring configuration, which Spring would give one context. */
@Tag("spring")
class SpringExtensionTest {
    @SpringBootTest(classes = Application.Base.class, properties = "logging.level.root=warn")
    @ExtendWith(HoldfastExtension.class)
    abstract static class Base {
        @Autowired
        Holdfast bean;

        @Test
        void theBeanIsInTheNamespaceOfItsClass(HoldfastServer server) {
            assertEquals(server.namespace(), bean.namespace());
            bean.put("key", "value", WriteOptions.defaults().ifRevision(0));
        }
    }

    @Nested
    class First extends Base {}

    @Nested
    class Second extends Base {}
}
