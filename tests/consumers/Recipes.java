import java.net.InetSocketAddress;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.framework.state.SessionConnectionStateErrorPolicy;
import org.apache.curator.retry.RetryUntilElapsed;
import org.apache.zookeeper.ZooKeeper;

/** Keeps a mutex, a leader latch and a cache through two faults. Before each, it prints the holder's port and reads a line. */
public class Recipes {
    public static void main(String[] args) throws Exception {
        try (var holder = connect(args[0]); var rival = connect(args[0]);
                var latch = new LeaderLatch(holder, "/leader"); var rivalLatch = new LeaderLatch(rival, "/leader");
                var cache = CuratorCache.build(holder, "/config")) {
            var mutex = new InterProcessMutex(holder, "/locks/job");
            mutex.acquire();
            latch.start();
            latch.await();
            rivalLatch.start();
            cache.start();
            var waiter = new FutureTask<>(() -> new InterProcessMutex(rival, "/locks/job").acquire(2, TimeUnit.MINUTES));
            new Thread(waiter).start();
            eventually("the rival waits", () -> mutex.getParticipantNodes().size() == 2);
            var queue = mutex.getParticipantNodes();
            for (var value : new String[] {"one", "two"}) {
                var server = ZooKeeper.class.getDeclaredMethod("testableRemoteSocketAddress");
                server.setAccessible(true);
                System.out.println(((InetSocketAddress) server.invoke(holder.getZookeeperClient().getZooKeeper())).getPort());
                require("the test goes on", System.in.read() != -1);
                rival.create().orSetData().creatingParentsIfNeeded().forPath("/config/a/b", value.getBytes());
                eventually("the cache is current", () -> cache.get("/config/a/b").filter(it -> new String(it.getData()).equals(value)).isPresent());
                require("the mutex has its holder", queue.equals(mutex.getParticipantNodes()) && !waiter.isDone());
                require("the latch has its leader", latch.hasLeadership() && !rivalLatch.hasLeadership());
            }
            mutex.release();
            require("the rival gets the mutex", waiter.get());
        }
    }

    static CuratorFramework connect(String hosts) {
        var client = CuratorFrameworkFactory.builder().connectString(hosts).namespace("curator").sessionTimeoutMs(15_000)
                .connectionStateErrorPolicy(new SessionConnectionStateErrorPolicy()).retryPolicy(new RetryUntilElapsed(60_000, 100)).build();
        client.getConnectionStateListenable().addListener((it, state) -> require("the session lives", state != ConnectionState.LOST));
        client.start();
        return client;
    }

    static void eventually(String what, Callable<Boolean> condition) throws Exception {
        for (int attempt = 0; !condition.call(); attempt++) {
            require(what, attempt < 1_000);
            Thread.sleep(30);
        }
    }

    static void require(String what, boolean holds) {
        if (!holds) {
            System.err.println("expected that " + what);
            System.exit(1);
        }
    }
}
