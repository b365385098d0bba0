/** What can be put into an element. Strings and numbers always become text nodes. */
type Content = Node | string | number | false | null | undefined | Content[];

/** One page of the dashboard. It lives until another page is opened. */
interface Page {
  content: Content;
  /** Fetches what the page shows. */
  load(): Promise<unknown>;
  render(): void;
  close?(): void;
}
