import java.io.File;

/** Places orders with the manual's class, and prints each, until the file `stop` exists. */
class Load {
  public static void main(String[] arguments) {
    for (String worker : System.getenv("WORKERS").split(" ")) new Thread(() -> work(worker)).start();
  }

  static void work(String worker) {
    try {
      // The loop repeats it, as after a commit without an answer.
      Orders.placeOrder(worker + ":0", worker + ":0");
      for (int n = 0; !new File("stop").exists(); n++) {
        Orders.placeOrder(worker + ":" + n, worker + ":" + n);
        System.out.println(worker + ":" + n);
        Thread.sleep(Long.parseLong(System.getenv("THINK_MS")));
      }
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
  }
}
