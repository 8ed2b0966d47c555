// The object through which the Rust edge reaches the world. Each opening of the database has its own.

import { callPlugin, loadPlugin } from "../wasm/plugins.js";
import { checkWrite } from "../wasm/schemas.js";
import type { FileOperations } from "./file.js";
import { HttpExchange } from "./http.js";
import type { ModuleName } from "./modules.js";

export interface HostServices {
  token(): Promise<string | undefined>;
  load(name: ModuleName): Promise<void>;
  /** Called before Rust sees the error. */
  fileFailed(error: unknown): void;
  /** A module has trapped, or is about to. */
  trapped(error: unknown): void;
}

export class Host implements FileOperations {
  /** The first error of a file operation. */
  fileError: Error | undefined;
  #file: FileOperations | undefined;
  readonly #services: HostServices;

  constructor(file: FileOperations, services: HostServices) {
    this.#file = file;
    this.#services = services;
  }

  /** From now on, no task that is left of this opening can touch the file. */
  detach(): void {
    this.#file = undefined;
  }

  size(): number {
    return this.#withFile((file) => file.size());
  }

  read(at: number, into: Uint8Array): void {
    this.#withFile((file) => file.read(at, into));
  }

  write(at: number, bytes: Uint8Array): void {
    this.#withFile((file) => file.write(at, bytes));
  }

  truncate(size: number): void {
    this.#withFile((file) => file.truncate(size));
  }

  flush(): void {
    this.#withFile((file) => file.flush());
  }

  token(): Promise<string | undefined> {
    return this.#services.token();
  }

  load(name: "plugins" | "schemas"): Promise<void> {
    return this.#services.load(name);
  }

  loadPlugin(profile: string, bytecode: Uint8Array): string {
    return this.#inOtherModule(() => loadPlugin(profile, bytecode));
  }

  callPlugin(request: string): string {
    return this.#inOtherModule(() => callPlugin(request));
  }

  checkWrite(schema: string, before: string | undefined, after: string | undefined): string {
    return this.#inOtherModule(() => checkWrite(schema, before, after));
  }

  request(method: string, url: string, headers: string, body: Uint8Array<ArrayBuffer> | undefined): HttpExchange {
    return new HttpExchange(method, url, headers, body);
  }

  log(level: "error" | "warn", message: string): void {
    console[level](`skerry: ${message}`);
  }

  panicked(message: string): void {
    this.#services.trapped(new Error(message));
  }

  #withFile<T>(operation: (file: FileOperations) => T): T {
    if (!this.#file) throw new Error("the file is closed");
    try {
      return operation(this.#file);
    } catch (error) {
      if (this.fileError === undefined) {
        this.fileError = error as Error;
        this.#services.fileFailed(error);
      }
      throw error;
    }
  }

  #inOtherModule(call: () => string): string {
    try {
      return call();
    } catch (error) {
      this.#services.trapped(error);
      throw error;
    }
  }
}
