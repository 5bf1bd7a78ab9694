import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;

/** Holds a mutex for ever, and prints each state of its connection. */
public class Holder {
    public static void main(String[] args) throws Exception {
        var client = CuratorFrameworkFactory.newClient(args[0], 15_000, 15_000, new RetryForever(500));
        client.getConnectionStateListenable().addListener((source, state) -> System.out.println(state));
        client.start();
        new InterProcessMutex(client, "/locks/curator").acquire();
        System.out.println("held");
        Thread.currentThread().join();
    }
}
