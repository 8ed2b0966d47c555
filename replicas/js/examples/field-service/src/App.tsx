// The layout of the page, with the vans and the state of the connection.

import { watchAttachments } from "@skerry/edge";
import { useLive } from "@skerry/edge/react";
import { Dashboard } from "./Dashboard";
import { edge, setOnline, signOut, user } from "./device";
import { Form } from "./Form";
import { NewOrder, OrderList } from "./Orders";
import { Questions } from "./Questions";
import { OwnRefusedWork, RefusedWork } from "./RefusedWork";
import { Search } from "./Search";
import { counted, nameOf } from "./words";
import { useWork, type Work } from "./work";

export function App() {
  const { work, error } = useWork();
  const ownStock = work.stock.filter(({ technician }) => technician === user.sub);
  return (
    <>
      <header>
        <h1>{user.name}</h1>
        <Status />
      </header>
      {error && <p role="alert">{error.message}</p>}
      <Search />
      <main>
        <OrderList listed={work.orders} van={ownStock} />
        <div>
          <OwnRefusedWork />
          {user.role === "dispatcher" && <Questions />}
          {user.role === "dispatcher" && <RefusedWork orders={work.orders} />}
          <Dashboard />
          <Vans stock={work.stock} />
          {user.role === "dispatcher" && <NewOrder />}
        </div>
      </main>
    </>
  );
}

function Vans({ stock }: { stock: Work["stock"] }) {
  const technicians = [...new Set(stock.map(({ technician }) => technician))];
  return (
    <section id="vans">
      <h2>{user.role === "dispatcher" ? "In the vans" : "In your van"}</h2>
      {technicians.map((sub) => (
        <p className="row" key={sub}>
          {sub !== user.sub && `${nameOf(sub)}: `}
          {counted(stock.filter(({ technician }) => technician === sub).map(({ part, count }) => [part, count]))}
        </p>
      ))}
    </section>
  );
}

function Status() {
  const status = useLive(edge.status);
  const photos = useLive(watchAttachments(edge));
  if (!status || !photos) return null;
  const { online, connected, unsent, error } = status;
  const hasWork = unsent + photos.unsent > 0;
  return (
    <div id="status">
      {photos.unsent > 0 && (
        <span className="badge warning" title={photos.error ?? undefined}>
          {photos.unsent === 1 ? "1 photo" : `${photos.unsent} photos`} to send, {(photos.unsentBytes / 1e6).toFixed(1)} MB
        </span>
      )}
      <span className={hasWork ? "badge warning" : "badge good"}>{hasWork ? "work to send" : "all sent"}</span>
      <span className={online && connected ? "badge good" : "badge warning"} title={error ?? undefined}>
        {online && connected ? "connected" : "no connection"}
      </span>
      <label>
        <input type="checkbox" role="switch" checked={!online} onChange={() => setOnline(!online)} />
        Offline
      </label>
      <Form run={signOut}>
        <button>Sign out</button>
      </Form>
    </div>
  );
}
