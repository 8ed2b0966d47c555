// A row of controls for one kind of write. It is disabled while the write runs.
// If the write is refused, the row says why and keeps its input.

import { SkerryError } from "@skerry/edge";
import { useState, type ReactNode } from "react";

interface Props {
  /** Gets the values of the controls by their names, also that of the pressed button. */
  run: (values: Record<string, string>) => Promise<unknown>;
  children: ReactNode;
}

export function Form({ run, children }: Props) {
  const [running, setRunning] = useState(false);
  const [failure, setFailure] = useState("");

  async function submit(form: HTMLFormElement, button: HTMLElement | null) {
    const values = Object.fromEntries(Array.from(new FormData(form, button), ([name, value]) => [name, String(value)]));
    setRunning(true);
    setFailure("");
    await run(values).then(() => form.reset(), (error: Error) => setFailure(sentence(error)));
    setRunning(false);
  }

  return (
    <form
      className="row"
      inert={running}
      onSubmit={(event) => {
        event.preventDefault();
        void submit(event.currentTarget, (event.nativeEvent as SubmitEvent).submitter);
      }}
    >
      {children}
      {failure && <p role="alert">{failure}</p>}
    </form>
  );
}

/** The message of a refusal by the rule is the rule's own sentence. Other messages are written for developers. */
function sentence(error: Error): string {
  const type = error instanceof SkerryError ? error.type : undefined;
  if (type === "not-allowed") return "Only the office can make this change.";
  if (type === "unknown-base") return "Not saved: this order has left your device, or has changed. Your input is still here.";
  if (type === "unsent-work") return "Some of your work is still waiting for the office.";
  if (type === "disk-full") return "This device has no space left.";
  // A batch names the refused document before the sentence.
  return error.message.replace(/^orders\/\S+: /, "");
}
