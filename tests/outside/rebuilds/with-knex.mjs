// with-knex.mjs create|rebuild|rebuild-without-transaction|drop: runs the migrations of Knex up to that step.
import { knex } from "./knex.mjs";

const requireName = (db) => db.schema.alterTable("parents", (table) => table.string("name").notNullable().alter());
const MIGRATIONS = {
  create: {
    async up(db) {
      await db.schema.createTable("parents", (table) => {
        table.increments();
        table.string("name");
      });
      await db.schema.createTable("children", (table) => {
        table.increments();
        table.integer("parent_id").references("parents.id").onDelete("CASCADE");
      });
    },
  },
  rebuild: { up: requireName },
  "rebuild-without-transaction": { up: requireName, config: { transaction: false } },
  drop: { up: (db) => db.schema.dropTable("parents") },
};

const migrationSource = {
  getMigrations: async () => Object.keys(MIGRATIONS),
  getMigrationName: (name) => name,
  getMigration: async (name) => ({ down() {}, ...MIGRATIONS[name] }),
};
try {
  await knex.migrate.up({ migrationSource, name: process.argv[2] });
} finally {
  await knex.destroy();
}
