CREATE TABLE users (id int PRIMARY KEY, username text UNIQUE NOT NULL, bio text, image text);
CREATE TABLE follows (follower int REFERENCES users, author int REFERENCES users, PRIMARY KEY (follower, author));
CREATE TABLE articles (
    id serial PRIMARY KEY,
    author int NOT NULL REFERENCES users,
    slug text UNIQUE NOT NULL,
    title text NOT NULL,
    description text NOT NULL,
    body text NOT NULL,
    tags text[] NOT NULL,
    favorites int NOT NULL DEFAULT 0,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    updated_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ON articles (author, created_at DESC);
CREATE TABLE favorites (article int REFERENCES articles, reader int REFERENCES users, PRIMARY KEY (article, reader));
CREATE TABLE comments (
    id serial PRIMARY KEY,
    article int NOT NULL REFERENCES articles,
    author int NOT NULL REFERENCES users,
    body text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON comments (article);
-- Like Conduit, it keeps the number of each author's articles, so that a feed counts no rows.
CREATE TABLE article_counts (author int PRIMARY KEY REFERENCES users, articles int NOT NULL);
