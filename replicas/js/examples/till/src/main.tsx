// Starts the till, or says why it cannot start.

import { createRoot } from "react-dom/client";
import "./style.css";

const root = createRoot(document.getElementById("root") as HTMLElement);

async function start() {
  root.render(<p className="notice">Opening the till. Its first start needs the core.</p>);
  // These imports open the database, which can fail.
  const [{ edge }, { App }] = await Promise.all([import("./till"), import("./App")]);
  await edge.ready();
  root.render(<App />);
  await navigator.serviceWorker.register("/service-worker.js");
}

start().catch((error: unknown) => {
  root.render(<p className="notice">The till cannot start. {String(error)}</p>);
});
