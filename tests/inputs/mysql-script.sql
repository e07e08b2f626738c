# A script as a person writes it: no header of a tool, and many spellings.
DROP DATABASE IF EXISTS `Shop`;
CREATE DATABASE `Shop`;
USE `Shop`;
CREATE TABLE spellings (id INT AUTO_INCREMENT KEY, t LONG VARCHAR COLUMN_FORMAT DEFAULT VISIBLE);
INSERT INTO spellings (t) VALUE (n'a' 'b'), (_utf8mb4'é'), (_utf8mb4 0x41), ("q\"\%"), (0b1000001);
/*! INSERT INTO spellings (t) VALUES ('run') */;
SET sql_mode = 'NO_BACKSLASH_ESCAPES';
INSERT INTO spellings (t) VALUES ('C:\new\');
SET sql_mode = DEFAULT;
CREATE TABLE types (
    c NCHAR(4), v NATIONAL VARCHAR(4), raw LONG VARBINARY, b CHAR(1) CHARACTER SET binary,
    f FIXED(4, 1), m MIDDLEINT, flag BOOL, d DATETIME, e ENUM('x', 'y'), p POINT,
    CONSTRAINT PRIMARY KEY (m)
);
INSERT INTO types VALUES ('a ', 'a\t', 0xABC, 'z', 1.5, 0x10, 2, '1962/2/18', 2, NULL);
CREATE TABLE plain (m MEDIUMINT, FOREIGN KEY (m) REFERENCES types (m)) ENGINE = MyISAM;
